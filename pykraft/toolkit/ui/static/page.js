// Goes to another moment without loading the page anew. The server describes the whole view as a tree,
// [tag, attributes, children]; only what is different changes here. Text becomes text nodes, never markup.

const view = document.getElementById("view");
const SVG = new Set(["svg", "path", "rect", "text", "title"]);
const RETRY_MS = 2000;
const LIST_MARGIN = 48;
const ROWS = "ol > li:not(.further) > a[href]:first-child";
let asking = null, wanted = null;
// The control that the reader is changing, and the link of the row to which an arrow key has last stepped.
let editing = null, stepped = null;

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
  // The choices of an open list stay where the reader sees them.
  if (element.matches("select:is(:open)")) return;
  // Another kind of panel begins at its top.
  if (element.localName === "section" && element.className !== (attributes.class ?? "")) element.scrollTop = 0;
  for (const name of element.getAttributeNames()) if (!(name in attributes)) element.removeAttribute(name);
  for (const [name, value] of Object.entries(attributes)) {
    if (element.getAttribute(name) !== value) element.setAttribute(name, value);
  }
  // What is typed or dragged right now stays.
  if (element.localName === "input" && element !== editing) element.value = attributes.value;
  update(element, children);
  if (element.localName === "select" && element !== editing) {
    const value = element.querySelector("[selected]")?.value ?? "";
    if (element.value !== value) element.value = value;
  }
}

const chosenRow = () => view.querySelector("ol [aria-current]");

function isInSight(row) {
  const list = row.closest("section"), { top, bottom } = row.getBoundingClientRect(), frame = list.getBoundingClientRect();
  return top < frame.bottom && (bottom > frame.top + LIST_MARGIN || !list.scrollTop);
}

// The list is about the chosen moment, so that one is in sight.
function reveal() {
  const chosen = chosenRow(), list = chosen?.closest("section");
  if (!list || list.scrollHeight <= list.clientHeight) return;
  const { top, bottom } = chosen.getBoundingClientRect(), frame = list.getBoundingClientRect();
  if (top < frame.top + LIST_MARGIN || bottom > frame.bottom) list.scrollTop += top - frame.top - list.clientHeight / 4;
}

// Shows new content. If the reader has scrolled away from the chosen row, the rows in sight stay where they are.
function updateInPlace(nodes) {
  const chosen = chosenRow(), rows = () => [...view.querySelectorAll(ROWS)];
  const read = chosen && !isInSight(chosen) ? rows().findLast(isInSight) : null;
  const link = read?.getAttribute("href"), top = read?.getBoundingClientRect().top;
  update(view, nodes);
  const same = rows().find((each) => each.getAttribute("href") === link);
  if (same) same.closest("section").scrollTop += same.getBoundingClientRect().top - top;
  if (!read) reveal();
}

// A file that was exported has all views by their links, and each element once: numbers stand for children.
const exported = JSON.parse(document.getElementById("exported")?.textContent ?? "null");

function expand(number) {
  const node = exported.nodes[number];
  return typeof node === "string" ? node : [node[0], node[1], node[2].map(expand)];
}

function exportedView(query) {
  const words = new URLSearchParams(query), { links } = exported;
  let place = words.has("step") ? words.get("step") - exported.first : links.length;
  // An offset stands for the change that has it, or else for the one before it.
  if (words.has("at")) place = exported.starts.findLastIndex((each) => each <= Number(words.get("at")));
  const isCut = place < 0;
  const moment = links[Math.min(Math.max(0, place), links.length - 1)];
  words.delete("step");
  words.delete("at");
  const chosen = moment + (words.size ? `&${words}` : ""), link = chosen in exported.views ? chosen : moment;
  const note = link === chosen ? "" : "This file does not have the view that the link names";
  return { link, nodes: exported.views[link].map(expand), version: 0, note: isCut ? exported.note : note };
}

// The address of a file cannot change but for what follows its #.
const place = () => (exported ? location.hash.replace("#", "?") : location.search);
const placeOf = (link) => (exported ? link.replace("?", "#") : link);

async function ask(address, method = "GET") {
  const response = await fetch(address, { method });
  const answer = await response.json();
  if (!response.ok) throw Object.assign(new Error(answer.error), { status: response.status });
  return answer;
}

// One question at a time: while the slider moves, what it passes meanwhile is left out.
// `keep` says what becomes of the address of the page: a "new" entry of its history, the "same" one, or "none".
function show(query, keep) {
  wanted = { query, keep: keep === "same" && wanted?.keep === "new" ? "new" : keep };
  if (query !== null) view.setAttribute("aria-busy", "true");
  asking ??= answerWanted().finally(() => { asking = null; });
  return asking;
}

// Whether the reader has asked for something that has not been sent yet. A refresh does not count.
const hasQuestion = () => Boolean(wanted) && wanted.query !== null;

// Shows the page's address again, as it is after whatever the reader has asked for meanwhile.
const refresh = () => (wanted ? asking : show(null, "none"));

async function answerWanted() {
  while (wanted) {
    const query = wanted.query ?? place(), { keep } = wanted, isRefresh = wanted.query === null;
    wanted = null;
    try {
      const answer = exported ? exportedView(query) : await ask("view" + query);
      if (isRefresh) updateInPlace(answer.nodes);
      else {
        update(view, answer.nodes);
        reveal();
      }
      view.dataset.version = answer.version;
      if (keep === "new") history.pushState(null, "", placeOf(answer.link));
      if (keep === "same" && !hasQuestion()) history.replaceState(null, "", placeOf(answer.link));
      notice.textContent = answer.note ?? "";
    } catch (error) {
      notice.textContent = `This moment cannot be shown: ${error.message}`;
    }
    if (!hasQuestion()) view.removeAttribute("aria-busy");
  }
}

// New requests soon push the rows in sight out of the list, so scrolling away from the newest one stays at it.
function keepRowsInSight() {
  const chosen = view.querySelector(".lines [aria-current]");
  if (chosen && !asking && !isInSight(chosen)) history.replaceState(null, "", chosen.getAttribute("href"));
}

// Asks for what is new for as long as the page is open.
async function follow() {
  for (let isLost = false; ;) {
    try {
      const opening = view.querySelector(".opening") ? "&is_opening=1" : "";
      const { version } = await ask(`more?version=${isLost ? "" : view.dataset.version}${opening}`);
      if (String(version) === view.dataset.version && !isLost) continue;
      isLost = false;
      view.dataset.version = version; // A view that fails is not asked for again until there is news.
      keepRowsInSight();
      await refresh();
    } catch (error) {
      if (error.status === 401) {
        notice.textContent = "pykraft was started again: open the new link that it has printed";
        return;
      }
      isLost = true;
      notice.textContent = "pykraft no longer responds, so this page may be out of date";
      await new Promise((resolve) => { setTimeout(resolve, RETRY_MS); });
    }
  }
}

async function act(form) {
  try {
    await ask(form.getAttribute("action"), "POST");
    await go(form.dataset.then, "new");
  } catch (error) {
    notice.textContent = error.message;
  }
}

function formQuery(form) {
  const words = new URLSearchParams(new FormData(form)), slider = form.elements.step;
  // The slider's end means the newest moment, also if the server has more steps by now.
  if (slider && slider.value === slider.max) words.delete("step");
  return `?${words}`;
}

function withChoices(query) {
  const words = new URLSearchParams(place());
  words.delete("at");
  return `?at=${new URLSearchParams(query).get("at")}${words.size ? `&${words}` : ""}`;
}

// All that is typed or dragged in one go is one entry of the browser's history, and so is each choice in a list.
function change(control, query = formQuery(control.form)) {
  const keep = control === editing && control.localName !== "select" ? "same" : "new";
  editing = control;
  return show(query, keep);
}

function go(query, keep) {
  editing = null;
  return show(query, keep);
}

// The views of a file share their list, so its links lack the tab and the filter.
const targetOf = (link) => (exported && link.closest("ol") ? withChoices(link.getAttribute("href")) : link.getAttribute("href"));

// The broker, topic or partition whose history a link lists.
const subjectOf = (link) => ["broker", "story", "partition"].map((name) => new URLSearchParams(link).get(name)).join();

function slideTo(slider, event) {
  const { left, width } = slider.getBoundingClientRect(), size = Number(slider.max);
  const step = event.clientX >= left + width - 2 ? size : Math.floor(((event.clientX - left) / width) * size);
  if (editing === slider && Math.max(0, step) === Number(slider.value)) return;
  slider.value = step;
  change(slider);
}

function drag(event) {
  const slider = view.querySelector("input[type=range]");
  if (event.button || !event.target.closest("footer") || !slider) return;
  if (event.clientX < slider.getBoundingClientRect().left) return;
  const dragging = new AbortController(), { signal } = dragging;
  const end = async () => {
    dragging.abort();
    await asking;
    if (editing === slider) editing = null;
    // A file may lack the step to which the slider was moved.
    if (!editing) slider.value = slider.getAttribute("value");
  };
  editing = null;
  slideTo(slider, event);
  addEventListener("pointermove", (moved) => slideTo(slider, moved), { signal });
  addEventListener("pointerup", end, { signal });
  addEventListener("pointercancel", end, { signal });
}

// Steps through the rows of the list, which the filters may have thinned out, or else along the timeline.
function step(slider, steps) {
  const rows = [...view.querySelectorAll(ROWS)];
  const from = (asking && stepped) || chosenRow()?.getAttribute("href");
  const row = rows[rows.findIndex((each) => each.getAttribute("href") === from) + steps];
  editing = null;
  if (row) {
    stepped = row.getAttribute("href");
    show(targetOf(row), "same");
  } else if (!rows.length || (steps > 0 && !view.querySelector("ol > .further:last-child"))) {
    // The last position follows new changes, and shows the same change as the one before it.
    slider.value = rows.length ? slider.max : Math.min(Number(slider.value), Number(slider.max) - 1) + steps;
    show(formQuery(slider.form), "same");
  }
}

view.addEventListener("pointerdown", drag);
view.addEventListener("input", (event) => change(event.target));
view.addEventListener("submit", (event) => {
  event.preventDefault();
  if (event.target.method === "post") act(event.target);
  else go(formQuery(event.target), editing ? "same" : "new");
});
view.addEventListener("click", (event) => {
  const link = event.target.closest("a");
  if (!link?.hasAttribute("href") || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  const paged = link.matches(".main > .pager > a") ? link.closest(".main") : null;
  const turned = link.matches(".between > .pager > a") ? link.closest(".side") : null;
  const subject = subjectOf(targetOf(link)), isHistory = subject !== subjectOf("") && subject !== subjectOf(place());
  go(targetOf(link), "new").then(() => {
    paged?.querySelector(".wide tbody tr")?.scrollIntoView({ block: "center" });
    turned?.firstElementChild.scrollIntoView({ block: "nearest" });
    // On a narrow screen, the panel with a history is below everything else.
    const side = view.querySelector(".side");
    if (isHistory && side.getBoundingClientRect().top > innerHeight / 2) side.scrollIntoView();
  });
});
addEventListener("keydown", (event) => {
  const steps = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  const slider = document.querySelector("input[type=range]");
  if (!steps || !slider || event.target.matches("select, input:not([type=range])") || event.altKey || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  step(slider, steps);
});
addEventListener("popstate", () => go(place(), "none"));

reveal();
if (exported) {
  document.documentElement.classList.add("exported");
  show(place(), "none");
} else {
  // The first page of a long log is empty, although its newest state may be known already.
  if (view.querySelector(".opening")) show(place(), "none");
  follow();
}
