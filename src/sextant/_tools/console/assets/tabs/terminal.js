// A shell in a container, over Kubernetes' channel protocol: each message's first byte names its stream.
import { connect, json, may } from "../api.js";
import { pathTo } from "../kinds.js";
import { containersOf, podsOf } from "../pods.js";
import { here, navigate } from "../router.js";
import { address, button, choice, element, empty, fill, quiet } from "../ui/dom.js";
import { library, libraryStyle } from "../ui/libraries.js";

const [STDIN, STATUS, RESIZE] = [0, 3, 4];
const SHELL = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash || exec sh"];
const NO_SHELL = /executable file not found|no such file or directory/;

/** @typedef {(channel: number, text: string) => void} Send */

/** xterm.js in a frame of its own, whose policy allows inline styles. @param {HTMLElement} box @param {Send} send @param {AbortSignal} signal */
async function emulator(box, send, signal) {
  /** @type {[typeof import("@xterm/xterm"), typeof import("@xterm/addon-fit")]} */
  const [xterm, addon] = await Promise.all([library("@xterm/xterm"), library("@xterm/addon-fit")]);
  const frame = element("iframe", { title: "Terminal", src: "/assets/terminal.html" });
  await new Promise((resolve) => {
    frame.onload = resolve;
    fill(box, frame);
  });
  const inner = /** @type {Document} */ (frame.contentDocument);
  await libraryStyle("@xterm/xterm", inner);
  const fontFamily = getComputedStyle(box).getPropertyValue("--mono");
  const terminal = new xterm.Terminal({
    documentOverride: inner,
    fontFamily,
    fontSize: 13,
    theme: { background: "#0f1218" },
  });
  const fit = new addon.FitAddon();
  terminal.loadAddon(fit);
  terminal.open(inner.body);
  terminal.onData((text) => send(STDIN, text));
  terminal.attachCustomKeyEventHandler(({ key, shiftKey }) => !(key === "Tab" && shiftKey)); // the way out by keyboard
  function resize() {
    fit.fit();
    send(RESIZE, JSON.stringify({ Width: terminal.cols, Height: terminal.rows }));
  }
  addEventListener("resize", resize, { signal });
  signal.addEventListener("abort", () => terminal.dispose());
  terminal.focus();
  return { write: (/** @type {Uint8Array} */ data) => terminal.write(data), resize };
}

/** @param {import("../views/object.js").Tab} tab */
export default async function terminal({ object, nameOf, query, signal }) {
  const { namespace } = object.metadata;
  const pods = (await podsOf(object, signal)).filter(
    (one) => one.status?.phase === "Running" && !one.metadata.deletionTimestamp,
  );
  const pod = pods.find((one) => one.metadata.name === query.pod) ?? pods[0];
  if (!pod) return empty(nameOf ? "It does not run" : "No running pod", "A terminal needs a running container.");
  if (!(await may({ verb: "create", resource: "pods", subresource: "exec", namespace, name: pod.metadata.name }))) {
    return empty("No terminal", "It requires the right to create pods/exec.");
  }
  const container = query.container ?? containersOf(pod)[0];
  const [box, status] = [element("div", { class: "terminal" }), element("span", { role: "status" })];
  const { name } = pod.metadata;
  const open = button("Open a shell", () => run(container), { class: "main" }); // a link alone must not start a process
  const openDebug = button("Open a debug shell", debug, { class: "main" });
  openDebug.hidden = true;

  /** Offers a debug container in place of the shell that the image lacks. */
  async function offerDebugShell() {
    const subresource = "ephemeralcontainers";
    const isAllowed = await may({ verb: "patch", resource: "pods", subresource, namespace, name });
    const offer = isAllowed
      ? "A debug shell runs BusyBox in a further container, which stays until the pod is replaced."
      : `A debug shell requires the right to patch pods/${subresource}.`;
    fill(status, `This image has no shell. ${offer}`);
    openDebug.hidden = !isAllowed;
  }

  async function debug() {
    openDebug.hidden = true;
    fill(status, quiet("Starting a debug container…"));
    try {
      const path = address("debug-container", { namespace, pod: name, container });
      await run((await json(path, { method: "POST", signal })).name);
    } catch (/** @type {any} */ error) {
      fill(status, error.message);
    }
    openDebug.hidden = false;
  }

  /** @param {string} target The chosen container, or a debug container beside it. */
  async function run(target) {
    const isDebug = target !== container;
    open.hidden = true;
    /** @type {WebSocket | undefined} */
    let socket;
    const early = [];
    /** @type {Send} */
    function send(channel, text) {
      const message = new TextEncoder().encode(String.fromCharCode(channel) + text);
      if (socket?.readyState === WebSocket.OPEN) socket.send(message);
      else early.push(message);
    }
    const screen = await emulator(box, send, signal).catch((error) => void fill(status, error.message));
    if (!screen) return;
    const parameters = new URLSearchParams({
      container: target,
      stdin: "true",
      stdout: "true",
      tty: "true",
    });
    for (const word of SHELL) parameters.append("command", word);
    let ending = "The connection ended before the shell's exit code arrived.";
    const session = connect(
      `${pathTo("pods", namespace, pod.metadata.name, "exec")}?${parameters}`,
      signal,
      (message) => {
        if (message[0] !== STATUS) screen.write(message.subarray(1));
        else if (message.length > 1)
          ending = JSON.parse(new TextDecoder().decode(message.subarray(1))).message ?? "The shell has ended.";
      },
    );
    socket = session.socket;
    socket.onopen = () => {
      screen.resize();
      for (const message of early.splice(0)) session.socket.send(message);
      const files = isDebug ? `The files of ${container} are in /proc/1/root. ` : "";
      fill(status, quiet(`${files}Shift+Tab leaves the terminal.`));
    };
    const outcome = await session.closed.then(
      () => ending,
      (error) => error.message,
    );
    if (!isDebug && NO_SHELL.test(outcome)) return offerDebugShell();
    fill(status, outcome);
    open.hidden = isDebug;
  }

  return [
    element(
      "div",
      { class: "row toolbar" },
      element(
        "div",
        { class: "row" },
        (!nameOf || pods.length > 1) &&
          choice(
            nameOf ? "Replica" : "Pod",
            pods.map((one) => [one.metadata.name, nameOf?.(one) ?? one.metadata.name]),
            pod.metadata.name,
            (name) => navigate(here({ pod: name })),
          ),
        (!nameOf || containersOf(pod).length > 1) &&
          choice(
            "Container",
            containersOf(pod).map((one) => [one]),
            container,
            (name) => navigate(here({ container: name })),
          ),
        open,
        openDebug,
        status,
      ),
    ),
    box,
  ];
}
