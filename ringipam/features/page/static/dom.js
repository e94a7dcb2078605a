// Builds elements, and updates the page in place, so that focus, selection and scroll positions stay.

const SVG = new Set(["svg", "use", "path", "rect", "text"]);
/** Without characters that mean something to a shell, as the daemon's sentences can quote users. */
const COMMAND = /`((?:ringipam|ip) [\w .:/=@,-]+)`/;

export const byId = (id) => document.getElementById(id);

const present = (children) => children.flat(Infinity).filter((child) => child || child === 0);

/** Returns an element. Strings become text, never markup. Attributes and children that are false are left out. */
export function h(tag, attributes, ...children) {
  const element = SVG.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value !== false && value != null) setAttribute(element, name, value);
  }
  element.append(...present(children));
  return element;
}

function setAttribute(element, name, value) {
  if (name === "style")
    element.style.cssText = value; // the content security policy forbids the attribute
  else element.setAttribute(name, value);
}

/** Makes `parent` have these children, and keeps the nodes that fit. `data-key` identifies an item of a list. */
export function show(parent, ...children) {
  const wanted = present(children).map((child) => (child instanceof Node ? child : new Text(child)));
  const kind = (node) => `${node.nodeName} ${node.dataset?.key ?? ""}`;
  const unused = Map.groupBy(parent.childNodes, kind);
  const nodes = wanted.map((node) => {
    const old = unused.get(kind(node))?.shift();
    return old ? update(old, node) : node;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else if (node.contains(document.activeElement))
      next = node.nextSibling; // moving it would take its focus
    else parent.insertBefore(node, next);
  }
}

function update(old, wanted) {
  if (old.isEqualNode(wanted)) return old;
  if (old instanceof Text) return Object.assign(old, { data: wanted.data });
  for (const name of old.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) !== value) setAttribute(old, name, value);
  }
  show(old, [...wanted.childNodes]);
  return old;
}

/** Text from a user. If it runs from right to left, what is around it stays in order. */
export const quoted = (text) => h("bdi", null, text);

export function command(text) {
  const copy = h("button", { type: "button", "data-copy": "", "aria-label": `Copy ${text}` }, "Copy");
  return h("span", { class: "command" }, h("code", null, text), copy);
}

/** A sentence of the daemon, which has its commands in backticks. */
export function sentence(text, asCommand = command) {
  return text.split(COMMAND).map((part, index) => (index % 2 ? asCommand(part) : part && quoted(part)));
}

/** `level` is "good", "bad" or "note". Each has its own shape. */
export function sign(level) {
  return h("svg", { class: `sign ${level}`, "aria-hidden": "true" }, h("use", { href: `#sign-${level}` }));
}

export const soft = (...children) => h("span", { class: "soft" }, children);
export const bad = (...children) => h("span", { class: "bad" }, children);
export const head = (title, note) => h("div", { class: "head" }, h("h2", null, title), note && soft(note));
export const jump = (id, ...text) => h("button", { type: "button", class: "link", "data-jump": id }, text);
export const joined = (items, gap = ", ") => items.map((item, index) => [index > 0 && gap, item]);

/** `columns` are pairs of a title and a class. Each row is a key, followed by its cells. */
export function table(name, columns, rows) {
  const titles = columns.map(([title, kind]) => h("th", { scope: "col", class: kind }, title));
  const cell = (content, index) =>
    h(index ? "td" : "th", { scope: !index && "row", class: columns[index][1] }, content);
  const body = rows.map(([key, ...cells]) => h("tr", { "data-key": key }, cells.map(cell)));
  return h(
    "div",
    { class: "scrolls", tabindex: 0, role: "group", "aria-label": name },
    h("table", null, h("thead", null, h("tr", null, titles)), h("tbody", null, body)),
  );
}

/** A bar of parts, each a class and an amount. It takes `width` of its space, from 0 to 1. */
export function bar(parts, width = 1) {
  const total = parts.reduce((sum, [, amount]) => sum + amount, 0);
  const piece = ([kind, amount]) =>
    amount > 0 && h("i", { class: kind, style: `flex-grow: ${(1000 * amount) / total}` });
  return h("span", { class: "bar", style: `width: ${100 * width}%` }, parts.map(piece));
}

export const announce = (text) => show(byId("spoken"), text);

async function copy(button) {
  const code = button.previousElementSibling;
  getSelection().selectAllChildren(code);
  // Browsers offer the clipboard only with https and on loopback.
  const written = navigator.clipboard?.writeText(code.textContent).then(
    () => true,
    () => false,
  );
  if (!(await written) && !document.execCommand("copy")) return;
  announce(`Copied ${code.textContent}`);
  button.textContent = "Copied";
  setTimeout(() => (button.textContent = "Copy"), 1500);
}

function reveal(id) {
  const { top } = byId(id).getBoundingClientRect();
  byId(id).focus({ preventScroll: true });
  byId(id).scrollIntoView({ block: top < 0 ? "start" : "nearest" });
}

document.addEventListener("click", ({ target }) => {
  const button = target.closest("[data-copy], [data-jump]");
  if (button?.dataset.jump) reveal(button.dataset.jump);
  else if (button) copy(button);
});
