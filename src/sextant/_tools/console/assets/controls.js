// What the rows and the page of a service or a container share: states, addresses, and Start, Stop and Restart.
import { confirm } from "./actions.js";
import { addressLink } from "./addresses.js";
import { json } from "./api.js";
import { refreshProblems } from "./findings.js";
import { address, button, element, quiet, state } from "./ui/dom.js";

const ACTIONS = { start: ["Start", "Starting…"], stop: ["Stop", "Stopping…"], restart: ["Restart", "Restarting…"] };
const TONES = /** @type {const} */ ([
  ["good", /^(Running|Healthy)/],
  ["neutral", /^(Stopped|Exited \(0\)|Not created|Unknown)/],
  ["bad", /^(Exited|Restarting|Unhealthy)/],
]);

export const toneOf = (/** @type {string} */ text) => TONES.find(([, pattern]) => pattern.test(text))?.[0] ?? "warn";

/** A column's title, for a narrow window, where tables have no head. @param {string} title */
export const narrowLabel = (title) => element("span", { class: "narrow-label" }, `${title} `);

/** A badge for each state of a service's replicas. @param {{states: string[], warnings?: string[]}} service */
export function badges({ states, warnings = [] }, hasProblems = false) {
  return [...Map.groupBy(states, (text) => text)].map(([text, { length }]) => {
    const tone = toneOf(text);
    const share = states.length > 1 ? ` ${length}/${states.length}` : "";
    if (tone === "good" && hasProblems) return state(`Has problems${share}`, "bad");
    return state(text + share, tone === "good" && warnings.length > 0 ? "warn" : tone);
  });
}

/** The addresses, each with the container's port that it leads to. @param {{addresses: string[], targets?: any}} service */
export const addressLines = ({ addresses, targets = {} }) =>
  addresses.map((text) => {
    const target = targets[text.split(":").at(-1) ?? ""];
    return element("div", {}, addressLink(text), target && quiet(` →\u00a0${target}`));
  });

/** Takes an action on a service or a container, and resolves once it is done. */
export function control({ workload, namespace, id }, /** @type {string} */ action) {
  const path = workload ? address("service", { ...workload, action }) : address("container", { namespace, id, action });
  return json(path, { method: "POST" });
}

/** The buttons of one service or container, with the action that is under way and why the last one has failed. */
export class Controls {
  /** @param {() => void} draw @param {() => Promise<unknown>} reload @param {Element} home Holds the buttons. */
  constructor(draw, reload, home) {
    this.draw = draw;
    this.reload = reload;
    this.home = home;
    this.pending = "";
    this.refusal = "";
  }

  /** The badge of the action that is under way, if any. */
  progress() {
    return this.pending ? state(ACTIONS[this.pending][1], "warn") : undefined;
  }

  /** @param {() => any} current Returns the row. A button outlasts it, and a new container may take its name. */
  buttons(current) {
    return current().actions.map((/** @type {string} */ action) => {
      const [verb] = ACTIONS[action];
      const attributes = { "aria-label": `${verb} ${current().name}`, disabled: Boolean(this.pending) };
      return button(verb, () => this.press(current(), action), attributes);
    });
  }

  /** @param {string} action */
  press(service, action) {
    if (action !== "stop" || !service.isAutoRemoved) return this.act(service, action);
    const warning = "It was started with --rm, so stopping it also removes it and its anonymous volumes.";
    return confirm(`Stop and remove ${service.name}`, warning, "Remove", async () => void this.act(service, action));
  }

  /** @param {string} action */
  async act(service, action) {
    [this.pending, this.refusal] = [action, ""];
    this.draw();
    try {
      await control(service, action);
    } catch (error) {
      this.refusal = error.message;
    }
    await this.reload();
    await refreshProblems();
    this.pending = "";
    this.draw();
    if (document.activeElement === document.body) this.home.querySelector("button")?.focus({ preventScroll: true });
  }
}
