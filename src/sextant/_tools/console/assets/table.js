// A live table with search and sorting. Only the rows in view are in the document, so its length does not matter.
import { arrange, button, element, fill } from "./ui/dom.js";

/**
 * @typedef {object} Column
 * @property {string} name
 * @property {(item: any) => string | number} text What is searched, and by default shown and sorted by.
 * @property {(item: any) => import("./ui/dom.js").Content} [cell]
 * @property {(item: any) => string | number} [order]
 */

const ROW_PIXELS = 36;
const SPARE_ROWS = 12;
/** The drawn rows move in steps, since each change lays out and paints the whole table again. */
const STEP_ROWS = 10;
const collator = new Intl.Collator(undefined, { numeric: true });
const compare = (a, b) => (typeof a === "number" && typeof b === "number" ? a - b : collator.compare(a, b));

export class VirtualTable {
  /** @param {string} label @param {string} sort A column's name; with "-" before it, descending. @param {(sort: string) => void} sorted */
  constructor(label, sort, sorted) {
    this.sort = sort;
    this.sorted = sorted;
    /** @type {Column[]} */
    this.columns = [];
    /** @type {any[]} */
    this.items = [];
    /** The items that match the search, in order. @type {any[]} */
    this.shown = [];
    /** @type {string[]} */
    this.words = [];
    /** Each item's row, and the text that is searched. A changed object is a new item. */
    this.rows = new WeakMap();
    this.texts = new WeakMap();
    this.head = element("tr", { "aria-rowindex": 1 });
    this.body = element("tbody");
    this.spacers = [0, 1].map(() => element("tr", { "aria-hidden": "true" }));
    this.table = element("table", { "aria-label": label }, element("thead", {}, this.head), this.body);
    this.drawnStep = 0;
    const onscroll = () => this.step() !== this.drawnStep && this.draw();
    this.node = element("div", { class: "card flush virtual", tabindex: 0, onscroll }, this.table);
    new ResizeObserver(() => requestAnimationFrame(() => this.draw())).observe(this.node);
  }

  /** @param {Column[]} columns */
  setColumns(columns) {
    this.columns = columns;
    [this.rows, this.texts] = [new WeakMap(), new WeakMap()];
    const sortBy = (/** @type {string} */ name) => {
      this.sort = this.sort === name ? `-${name}` : name;
      this.sorted(this.sort);
      this.update();
    };
    const title = ({ name }) =>
      element(
        "th",
        { scope: "col" },
        button(name, () => sortBy(name)),
      );
    fill(this.head, columns.map(title));
  }

  /** @param {any[]} items */
  setItems(items) {
    this.items = items;
    const sample = items.filter((_, place) => place % Math.ceil(items.length / 300) === 0);
    const widths = this.columns.map(({ name, text, cell }) => {
      const longest = Math.max(name.length, ...sample.map((item) => String(text(item)).length + (cell ? 2 : 0)));
      return Math.min(longest, 56) * 0.92 + 4;
    });
    const total = widths.reduce((sum, width) => sum + width, 0);
    for (const [place, width] of widths.entries()) this.head.cells[place].style.width = `${(100 * width) / total}%`;
    this.table.style.minWidth = `${Math.round(total * 0.9)}ch`;
    this.update();
  }

  /** Shows the items that contain all the words of `text`, in a cell or as a label. @param {string} text */
  search(text) {
    this.words = text.toLowerCase().split(/\s+/).filter(Boolean);
    this.node.scrollTop = 0;
    this.update();
  }

  /** Builds the rows anew, for cells that depend on the time. */
  refresh() {
    if (this.body.matches(":focus-within, :active")) return;
    this.rows = new WeakMap();
    this.draw();
  }

  matches(item) {
    if (!this.texts.has(item)) {
      const labels = Object.entries(item.metadata?.labels ?? {}).map((pair) => pair.join("="));
      this.texts.set(item, [...this.columns.map(({ text }) => text(item)), ...labels].join(" ").toLowerCase());
    }
    return this.words.every((word) => this.texts.get(item).includes(word));
  }

  update() {
    const column = this.columns.find(({ name }) => name === this.sort.replace(/^-/, "")) ?? this.columns[0];
    if (!column) return;
    const [key, direction] = [column.order ?? column.text, this.sort.startsWith("-") ? -1 : 1];
    const found = this.words.length ? this.items.filter((item) => this.matches(item)) : this.items;
    const keyed = found.map((item) => [key(item), item]).sort((a, b) => direction * compare(a[0], b[0]));
    this.shown = keyed.map(([, item]) => item);
    for (const [place, one] of this.columns.entries()) {
      this.head.cells[place].ariaSort = one === column ? (direction > 0 ? "ascending" : "descending") : null;
    }
    this.table.ariaRowCount = String(this.shown.length + 1);
    this.draw();
  }

  rowOf(item, /** @type {number} */ place) {
    if (!this.rows.has(item)) {
      const cells = this.columns.map(({ text, cell = text }) => element("td", { title: text(item) }, cell(item)));
      this.rows.set(item, element("tr", {}, cells));
    }
    return Object.assign(this.rows.get(item), { ariaRowIndex: place + 2 });
  }

  step() {
    return Math.round(this.node.scrollTop / ROW_PIXELS / STEP_ROWS);
  }

  draw() {
    this.drawnStep = this.step();
    const count = Math.ceil(innerHeight / ROW_PIXELS) + 2 * SPARE_ROWS;
    const first = Math.max(0, Math.min(this.drawnStep * STEP_ROWS - SPARE_ROWS, this.shown.length - count));
    const rows = this.shown.slice(first, first + count).map((item, place) => this.rowOf(item, first + place));
    const [above, below] = this.spacers;
    above.style.height = `${first * ROW_PIXELS}px`;
    below.style.height = `${(this.shown.length - first - rows.length) * ROW_PIXELS}px`;
    arrange(this.body, [above, ...rows, below]);
  }
}
