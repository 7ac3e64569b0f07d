// Goes to another moment without loading the page anew. The server describes the whole view as a tree,
// [tag, attributes, children]; only what is different changes here. Text becomes text nodes, never markup.

const view = document.getElementById("view");
const SVG = new Set(["svg", "path", "rect", "text", "title"]);
const RETRY_MS = 2000;
const LIST_MARGIN = 48;
let asking = null, wanted = null;

const notice = document.createElement("output");
document.body.append(notice);
document.documentElement.classList.add("scripted");

function make([tag, attributes, children]) {
  const element = SVG.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.map((child) => (typeof child === "string" ? child : make(child))));
  return element;
}

function update(parent, children) {
  children.forEach((child, place) => {
    const old = parent.childNodes[place];
    if (!old) parent.append(typeof child === "string" ? child : make(child));
    else if (typeof child === "string") {
      if (old.nodeType !== Node.TEXT_NODE) old.replaceWith(child);
      else if (old.data !== child) old.data = child;
    } else if (old.localName !== child[0]) old.replaceWith(make(child));
    else updateElement(old, child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

function updateElement(element, [, attributes, children]) {
  for (const name of element.getAttributeNames()) if (!(name in attributes)) element.removeAttribute(name);
  for (const [name, value] of Object.entries(attributes)) {
    if (element.getAttribute(name) !== value) element.setAttribute(name, value);
  }
  // What is typed or dragged right now stays.
  if ("value" in attributes && element !== document.activeElement) element.value = attributes.value;
  update(element, children);
}

// The list is about the chosen moment, so that one is in sight.
function reveal() {
  const chosen = document.querySelector("ol [aria-current]"), list = chosen?.closest("section");
  if (!list || list.scrollHeight <= list.clientHeight) return;
  const { top, bottom } = chosen.getBoundingClientRect(), frame = list.getBoundingClientRect();
  if (top < frame.top + LIST_MARGIN || bottom > frame.bottom) list.scrollTop += top - frame.top - list.clientHeight / 4;
}

// A file that was exported has all views by their links, and each element once: numbers stand for children.
const exported = JSON.parse(document.getElementById("exported")?.textContent ?? "null");

function expand(number) {
  const node = exported.nodes[number];
  return typeof node === "string" ? node : [node[0], node[1], node[2].map(expand)];
}

function exportedView(query) {
  const words = new URLSearchParams(query), step = words.get("step") ?? Infinity;
  let link = query;
  if (words.has("step") || !query) {
    const place = Math.min(Math.max(0, step - exported.first), exported.links.length - 1);
    words.delete("step");
    link = exported.links[place] + (words.size ? `&${words}` : "");
  }
  return { link, nodes: exported.views[link].map(expand), version: 0 };
}

// The address of a file cannot change but for what follows its #.
const place = () => (exported ? location.hash.replace("#", "?") : location.search);
const placeOf = (link) => (exported ? link.replace("?", "#") : link);

async function ask(address, method = "GET") {
  const response = await fetch(address, { method });
  const answer = await response.json();
  if (!response.ok) throw new Error(answer.error);
  return answer;
}

// One question at a time: while the slider moves, what it passes meanwhile is left out.
// `keep` says what becomes of the address of the page: a "new" entry of its history, the "same" one, or "none".
function show(query, keep) {
  wanted = { query, keep };
  asking ??= answerWanted().finally(() => { asking = null; });
  return asking;
}

// Shows the page's address again, as it is after whatever the reader has asked for meanwhile.
const refresh = () => (wanted ? asking : show(null, "none"));

async function answerWanted() {
  while (wanted) {
    const query = wanted.query ?? place(), keep = wanted.keep;
    wanted = null;
    try {
      const answer = exported ? exportedView(query) : await ask("view" + query);
      update(view, answer.nodes);
      view.dataset.version = answer.version;
      if (keep === "new") history.pushState(null, "", placeOf(answer.link));
      if (keep === "same" && (!wanted || wanted.query === null)) history.replaceState(null, "", placeOf(answer.link));
      reveal();
      notice.textContent = "";
    } catch (error) {
      notice.textContent = `This moment cannot be shown: ${error.message}`;
    }
  }
}

// Asks for what is new for as long as the page is open.
async function follow() {
  for (;;) {
    try {
      const opening = view.querySelector(".opening") ? "&is_opening=1" : "";
      const { version } = await ask(`more?version=${view.dataset.version}${opening}`);
      if (String(version) !== view.dataset.version) await refresh();
    } catch {
      notice.textContent = "pykraft no longer responds: restart it to continue";
      await new Promise((resolve) => { setTimeout(resolve, RETRY_MS); });
    }
  }
}

async function act(form) {
  try {
    await ask(form.getAttribute("action"), "POST");
    await show(form.dataset.then, "new");
  } catch (error) {
    notice.textContent = error.message;
  }
}

const formQuery = (form) => `?${new URLSearchParams(new FormData(form))}`;

function withChoices(query) {
  const words = new URLSearchParams(place());
  words.delete("at");
  return `?at=${new URLSearchParams(query).get("at")}${words.size ? `&${words}` : ""}`;
}

view.addEventListener("input", (event) => show(formQuery(event.target.form), "same"));
view.addEventListener("submit", (event) => {
  event.preventDefault();
  if (event.target.method === "post") act(event.target);
  else show(formQuery(event.target), "new");
});
view.addEventListener("click", (event) => {
  const link = event.target.closest("a");
  if (!link?.hasAttribute("href") || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  const query = link.getAttribute("href");
  // The views of a file share their list, so its links lack the tab and the filter.
  show(exported && link.closest("ol") ? withChoices(query) : query, "new");
});
addEventListener("keydown", (event) => {
  const steps = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  const slider = document.querySelector("input[type=range]");
  if (!steps || !slider || event.target.matches("input") || event.altKey || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  // The last position follows new changes, and shows the same change as the one before it.
  slider.value = Math.min(Number(slider.value), Number(slider.max) - 1) + steps;
  show(formQuery(slider.form), "same");
});
addEventListener("popstate", () => show(place(), "none"));

reveal();
if (exported) show(place(), "none");
else {
  // The first page of a long log is empty, although its newest state may be known already.
  if (view.querySelector(".opening")) show(place(), "none");
  follow();
}
