// Formats and searches text.

const NUMBERS = new Intl.NumberFormat("en");
const DAYS = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" });

/** Sorts `web-2` before `web-10`. */
export const compare = new Intl.Collator("en", { numeric: true }).compare;

/** @param {number} value */
export const number = (value) => NUMBERS.format(value);

/** @param {number} count @param {string} noun */
export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {number} part @param {number} total */
export const percent = (part, total) => `${Number((100 * part / total).toPrecision(3))} %`;

/**
 * Quotes an argument for a shell. zsh expands a leading `=`, and fish reads backslashes between quotes.
 * @param {string} text
 */
export const shellWord = (text) => /^(?!=)[\w.,:=/@%+-]+$/.test(text) ? text : `'${text.replace(/['\\]/g, "'\\$&'")}'`;

/** @param {string} text */
export const words = (text) => text.split(/\s+/).filter(Boolean);

/** @param {Record<string, string>} map */
export const pairs = (map) => Object.entries(map).map(([key, value]) => `${key}=${value}`);

/** Escapes control characters, bidirectional overrides and other format characters. @param {string} text */
export function printable(text) {
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`);
}

/** Like `printable`, but keeps tabs and inner line breaks. @param {string} text */
export const printableLines = (text) => text.replace(/\n$/, "").replace(/[^\n\t]+/g, printable);

/** @param {Payload} message */
export function payloadText({ payload, payload_base64 }) {
  return payload === null ? `binary, base64: ${payload_base64}` : printableLines(payload);
}

/** The time of day in the browser's zone, with the date unless it is today. @param {string | number} time */
export function clock(time) {
  const date = new Date(time);
  const day = date.toDateString() === new Date().toDateString() ? "" : `${DAYS.format(date)}, `;
  return day + date.toTimeString().slice(0, 8);
}

/** How long ago a time was. It has no seconds, so that the page stays calm. @param {string} time */
export function age(time) {
  const minutes = Math.floor((Date.now() - Date.parse(time)) / 60_000);
  if (minutes < 1) return "just now";
  if (minutes < 120) return `${minutes} min`;
  return minutes < 48 * 60 ? `${Math.floor(minutes / 60)} h` : `${Math.floor(minutes / (24 * 60))} days`;
}

/**
 * The items that match all words of a search, in any case. `key=value` matches a whole text, and `key=` its start.
 * Other words match a part.
 * @template T @param {T[]} items @param {string | undefined} query @param {(item: T) => string[]} textsOf
 */
export function search(items, query, textsOf) {
  const terms = words(query?.toLowerCase() ?? "");
  if (!terms.length) return items;

  return items.filter((item) => {
    const texts = textsOf(item).map((text) => text.toLowerCase());
    return terms.every((term) => {
      if (term.endsWith("=")) return texts.some((text) => text.startsWith(term));
      return term.includes("=") ? texts.includes(term) : texts.some((text) => text.includes(term));
    });
  });
}

/** @template T @param {Iterable<T>} items @param {(item: T) => string} keyOf @returns {Map<string, T[]>} */
export function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (groups.has(key)) groups.get(key).push(item);
    else groups.set(key, [item]);
  }
  return groups;
}
