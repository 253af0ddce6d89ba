// The page is complete without this: it copies the command, and tells the figures of a moment.
const command = document.getElementById("command");
const copy = document.getElementById("copy");
copy.hidden = false;
copy.addEventListener("click", async () => {
  getSelection().selectAllChildren(command);
  try {
    await navigator.clipboard.writeText(command.textContent);
    copy.textContent = "Copied";
  } catch {
    copy.textContent = "Press Ctrl+C"; // It is selected.
  }
  setTimeout(() => { copy.textContent = "Copy"; }, 2000);
});

const names = [...document.querySelectorAll("#figures th")].map((cell) => cell.textContent);
const rows = document.querySelectorAll("#figures tbody tr");
const drawings = document.querySelectorAll("figure svg");
const tooltip = document.getElementById("tooltip");
const moment = document.getElementById("moment");

function tell(index) {
  const values = [...rows[index].cells].map((cell) => cell.textContent);
  tooltip.replaceChildren(...values.map((value, column) => {
    const line = document.createElement("div");
    const name = document.createElement("span");
    const figure = document.createElement("b");
    name.textContent = names[column];
    figure.textContent = value;
    line.append(name, figure);
    return line;
  }));
  moment.value = index;
  moment.setAttribute("aria-valuetext", values.map((value, i) => `${names[i]} ${value}`).join("; "));
  tooltip.hidden = false;
  for (const svg of drawings) {
    const { left, right, buckets } = svg.dataset;
    const x = +left + (right - left) * Math.min((index + 0.5) / buckets, 1);
    const cursor = svg.querySelector(".cursor");
    cursor.setAttribute("x1", x);
    cursor.setAttribute("x2", x);
    cursor.setAttribute("visibility", "visible");
    const box = svg.getBoundingClientRect();
    if (box.width) {
      const at = x / svg.viewBox.baseVal.width * box.width;
      const beside = at + 14 + tooltip.offsetWidth > box.width ? at - 14 - tooltip.offsetWidth : at + 14;
      tooltip.style.left = `${Math.max(beside, 0)}px`;
    }
  }
}

function hush() {
  tooltip.hidden = true;
  for (const svg of drawings) svg.querySelector(".cursor").setAttribute("visibility", "hidden");
}

if (rows.length) {
  moment.hidden = false;
  moment.max = rows.length - 1;
  moment.value = 0;
  for (const event of ["input", "focus"]) moment.addEventListener(event, () => tell(+moment.value));
  moment.addEventListener("blur", hush);
  for (const svg of drawings) {
    const point = (event) => {
      const box = svg.getBoundingClientRect();
      const { left, right, buckets } = svg.dataset;
      const x = (event.clientX - box.left) / box.width * svg.viewBox.baseVal.width;
      const index = Math.floor((x - left) / (right - left) * buckets);
      tell(Math.min(Math.max(index, 0), rows.length - 1));
    };
    svg.addEventListener("pointermove", point);
    svg.addEventListener("pointerdown", point);
    svg.addEventListener("pointerleave", (event) => {
      if (event.pointerType === "mouse") hush(); // A finger that was lifted has yet to be read.
    });
  }
}
