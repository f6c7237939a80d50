// Small tools that the other scripts share.

// Durations are in nanoseconds, as in Go.
export const MS = 1e6;
export const SECOND = 1e9;

export const seconds = (d, digits = 1) => `${(d / SECOND).toFixed(digits)}\u00a0s`;

export const $ = (selector, root = document) => root.querySelector(selector);

export function set(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}

const factory = (namespace) => (tag, attributes = {}, ...children) => {
  const element = set(document.createElementNS(namespace, tag), attributes);
  element.append(...children);
  return element;
};
export const html = factory("http://www.w3.org/1999/xhtml");
export const svg = factory("http://www.w3.org/2000/svg");

// write leaves equal text alone, so that a selection or a click survives the next frame.
export function write(element, text) {
  if (element.textContent !== String(text)) element.textContent = text;
}

// each gives parent one child for each item. It reuses children, which keeps focus and transitions.
export function each(parent, items, create, draw) {
  while (parent.children.length > items.length) parent.lastElementChild.remove();
  items.forEach((item, i) => {
    const child = parent.children[i] ?? parent.appendChild(create(item));
    draw?.(child, item, i);
  });
}
