// The monitored application. It knows nothing of the monitor.
async function load(paths) {
  const statuses = [];
  for (const path of paths) {
    const answer = await fetch(path);
    await answer.text();
    statuses.push(answer.status);
  }
  document.querySelector("[role=status]").textContent = `The server answered ${statuses.join(", ")}.`;
}

document.querySelector("#missing").onclick = () => load(["offers.json?token=secret"]);
document.querySelector("#repeated").onclick = () => load([1, 2, 3, 4, 5, 6].map((item) => `prices.json?item=${item}`));
