// Filters the table of cases. The choice is in the address, so that a link shows the same rows.
const form = document.querySelector("form");
const choice = () => new URLSearchParams([...new FormData(form)].filter(([, value]) => value));

function filter() {
  const { show, level, q = "" } = Object.fromEntries(choice());
  const words = q.toLowerCase().split(/\s+/);
  for (const body of document.querySelectorAll(".matrix tbody")) {
    const [group, ...rows] = body.rows;
    for (const row of rows) {
      const text = `${group.cells[0].textContent} ${row.cells[0].textContent}`.toLowerCase();
      const isChosen = row.dataset.show.split(" ").includes(show) && (!level || row.dataset.level === level);
      row.hidden = !isChosen || !words.every((word) => text.includes(word));
    }
    body.hidden = rows.every((row) => row.hidden);
  }
  document.getElementById("none").hidden = document.querySelector(".matrix tbody:not([hidden])") !== null;
}

function follow() {
  const group = document.getElementById(location.hash.slice(1));
  const given = new URLSearchParams(group ? "show=all" : location.hash.slice(1));
  form.reset();
  for (const name of ["show", "level", "q"]) {
    if (given.has(name)) form.elements[name].value = given.get(name);
  }
  filter();
  group?.scrollIntoView();
}

form.addEventListener("input", () => {
  history.replaceState(null, "", `#${choice()}`);
  filter();
});
form.addEventListener("submit", (event) => event.preventDefault());
addEventListener("hashchange", follow);
form.hidden = false;
follow();
