// Makes elements, and brings what is shown up to date.
//
// All text becomes a text node or an attribute, never HTML. So it stays text, whatever the name of a collection holds.

const DRAWN = new Set(['svg', 'path', 'rect', 'text']);
const CONTROLS = /[\u0000-\u001f\u007f-\u009f\u2028-\u202e\u2066-\u2069]/g;

/** Writes out characters that would control how a text is shown, as the command line does. */
export const plain = text => String(text).replace(CONTROLS, c => `\\u{${c.charCodeAt().toString(16)}}`);

/**
 * An element. Of its attributes, `key` says which element it is among its siblings, and the functions are called for
 * events: `click`, `input`, `submit`. Content that is null or false is left out.
 */
export function el(name, attributes, ...content) {
  const made = DRAWN.has(name)
    ? document.createElementNS('http://www.w3.org/2000/svg', name)
    : document.createElement(name);
  made.own = {};
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (key === 'key' || typeof value === 'function' || typeof value === 'object') made.own[key] = value;
    else if (value !== false && value !== undefined) made.setAttribute(key, value === true ? '' : plain(value));
  }
  const shown = content.flat(Infinity).filter(part => part !== null && part !== undefined && part !== false);
  made.append(...shown.map(part => (part instanceof Node ? part : plain(part))));
  return made;
}

const keyOf = node => node.own?.key;
const isSame = (a, b) => a.nodeName === b.nodeName && keyOf(a) === keyOf(b);

/** Makes the children of `there` those of `wanted`. What stays is not touched, and so keeps the focus and its place. */
export function update(there, wanted) {
  const kept = new Map();
  const keys = new Set([...wanted.childNodes].map(keyOf));
  for (const node of [...there.childNodes]) {
    const key = keyOf(node);
    if (key === undefined) continue;
    if (keys.has(key)) kept.set(key, node);
    else node.remove();
  }
  let at = there.firstChild;
  for (const node of [...wanted.childNodes]) {
    const known = kept.get(keyOf(node)) ?? at;
    if (known && isSame(known, node)) {
      if (known === at) at = at.nextSibling;
      else there.insertBefore(known, at);
      align(known, node);
    } else if (known && known === at && keyOf(at) === undefined) {
      at = at.nextSibling;
      known.replaceWith(node);
    } else {
      there.insertBefore(node, at);
    }
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

function align(there, wanted) {
  if (there.nodeType === Node.TEXT_NODE) {
    if (there.data !== wanted.data) there.data = wanted.data;
    return;
  }
  if (there.localName === 'details') wanted.open = there.open;
  for (const { name } of [...there.attributes]) if (!wanted.hasAttribute(name)) there.removeAttribute(name);
  for (const { name, value } of wanted.attributes)
    if (there.getAttribute(name) !== value) there.setAttribute(name, value);
  // What is typed there stays until the field is left.
  const isField = wanted.hasAttribute('value') || wanted.localName === 'select';
  if (isField && there !== document.activeElement) there.value = wanted.value;
  if (there.type === 'checkbox') there.checked = wanted.checked;
  there.own = wanted.own;
  update(there, wanted);
}
