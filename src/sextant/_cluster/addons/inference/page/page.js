const find = (selector) => document.querySelector(selector);
const number = (value) => value.toLocaleString(undefined, { maximumFractionDigits: 1 });
const delay = (seconds) => (seconds === null ? "–" : `${number(seconds * 1000)} ms`);

function element(tag, ...children) {
  const made = document.createElement(tag);
  made.append(...children);
  return made;
}

function sparkline(history) {
  const picture = find("template").content.firstChild.cloneNode(true);
  const peak = Math.max(...history);
  picture.ariaLabel = `up to ${peak} frames a second`;
  picture.firstChild.setAttribute(
    "points",
    history.map((count, at) => [at, 20 - (20 * count) / (peak || 1)]).join(" "),
  );
  return picture;
}

function row(one) {
  const cells = [one.model, one.version, `${one.share} %`, number(one.rate), sparkline(one.history)];
  cells.push(delay(one.p50), delay(one.p99), ...[one.served, one.dropped, one.failed].map(number));
  return element("tr", ...cells.map((cell) => element("td", cell)));
}

function tell(problems) {
  const list = find("#problems");
  if (list.textContent !== problems.join("")) list.replaceChildren(...problems.map((text) => element("li", text)));
}

async function refresh() {
  try {
    const { versions, problems } = await (await fetch("figures")).json();
    find("tbody").replaceChildren(...versions.map(row));
    find("#empty").hidden = versions.length > 0;
    tell(Object.entries(problems).map(([model, problem]) => `${model}: ${problem}`));
  } catch (error) {
    tell([`The server does not answer: ${error.message}`]);
  }
  setTimeout(refresh, 1000);
}

refresh();
