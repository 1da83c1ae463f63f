// Describes elements, and updates the document to match. Elements stay in place, so focus and selection survive.
// Strings become text nodes: no function of the page parses markup.

/** @type {WeakMap<Node, {identity: string, attributes: Attributes}>} */
const rendered = new WeakMap();

/**
 * Describes an element. The attribute `key` identifies it among its siblings.
 * @param {string} selector A tag with optional classes, such as `p.muted`.
 * @param {Attributes | null} [attributes]
 * @param {Content[]} content
 * @returns {Markup}
 */
export function h(selector, attributes, ...content) {
  return { selector, attributes: attributes ?? {}, children: flatten(content, []) };
}

/** @param {Content[]} content @param {Markup["children"]} children */
function flatten(content, children) {
  for (const item of content) {
    if (Array.isArray(item)) flatten(item, children);
    else if (item) children.push(item);
  }
  return children;
}

/** Makes `content` the children of `parent`. @param {Element} parent @param {Content[]} content */
export function render(parent, content) {
  /** @type {Map<string | undefined, ChildNode>} */
  const existing = new Map();
  for (let node = parent.firstChild; node; node = node.nextSibling) existing.set(rendered.get(node)?.identity, node);

  /** @type {Map<string, number>} */
  const counts = new Map();
  const nodes = flatten(content, []).map((child) => {
    const kind = typeof child === "string" ? "" : `${child.selector} ${child.attributes.key ?? ""}`;
    const count = counts.get(kind) ?? 0;
    counts.set(kind, count + 1);

    const identity = `${count} ${kind}`;
    const node = existing.get(identity) ?? create(child);
    update(node, child);
    rendered.set(node, { identity, attributes: typeof child === "string" ? {} : child.attributes });
    return node;
  });
  arrange(parent, nodes);
}

/** @param {Markup | string} child @returns {ChildNode} */
function create(child) {
  if (typeof child === "string") return new Text(child);

  const [tag, ...classes] = child.selector.split(".");
  const element = document.createElement(tag);
  if (classes.length) element.className = classes.join(" ");
  return element;
}

/** @param {ChildNode} node @param {Markup | string} child */
function update(node, child) {
  if (typeof child === "string") {
    if (node.nodeValue !== child) node.nodeValue = child;
    return;
  }

  const element = /** @type {HTMLElement} */ (node);
  render(element, child.children);

  const before = rendered.get(node)?.attributes ?? {};
  for (const name in { ...before, ...child.attributes }) {
    const value = child.attributes[name];
    if (name === "value" || name === "checked" || name.startsWith("on")) {
      if (Reflect.get(element, name) !== value) Reflect.set(element, name, value);
    } else if (name !== "key" && value !== before[name]) {
      setAttribute(element, name, value);
    }
  }
}

/** @param {HTMLElement} element @param {string} name @param {unknown} value */
function setAttribute(element, name, value) {
  // The content security policy forbids the attribute `style`.
  if (name.startsWith("--")) element.style.setProperty(name, String(value));
  else if (value === undefined || value === false) element.removeAttribute(name);
  else element.setAttribute(name, value === true ? "" : String(value));
}

/**
 * Puts the nodes in order. A moved node loses focus and selection, so other nodes move around one that has them.
 * @param {Element} parent @param {ChildNode[]} nodes
 */
function arrange(parent, nodes) {
  if (!parent.firstChild) return parent.append(...nodes);

  const wanted = new Set(nodes);
  for (const node of [...parent.childNodes]) if (!wanted.has(node)) node.remove();

  /** @type {ChildNode | null} */
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node !== next && node.parentNode && isInUse(node)) {
      while (next && next !== node) {
        /** @type {ChildNode} */
        const displaced = next;
        next = next.nextSibling;
        displaced.remove();
      }
    }

    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {Node} node */
function isInUse(node) {
  return node.contains(document.activeElement) || node.contains(getSelection()?.anchorNode ?? null);
}
