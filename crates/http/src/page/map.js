// The picture of the cluster: a tile for each member, in groups. The whole map is one tab stop.

import { hasProblem, isHeld, memberTexts, serviceName, siteOf } from "./cluster.js";
import { h } from "./dom.js";
import { empty, symbol, untrusted } from "./parts.js";
import { href, hrefWith } from "./router.js";
import { redraw, store } from "./store.js";
import { compare, groupBy, number, plural, printable, search } from "./text.js";

// With more tiles, healthy members are only counted.
const TILES_MAX = 4000;
// Further groups become one.
const GROUPS_MAX = 100;
// Up to this many tiles have their address and state as text, or at least their name.
const CARDS_MAX = 9;
const NAMED_MAX = 80;
// A tile is as wide as the longest name, up to this length.
const LETTERS_MAX = 28;
// Wider or more tiles would not fit on a screen.
const ALL_LETTERS_MAX = 1000;
// The problems that a group of small tiles names.
const NAMES_MAX = 4;
// The default is the most common tag that makes at most this many groups.
const DEFAULT_GROUPS_MAX = 16;

/**
 * @typedef {{member: Member} & Judged} Tile In a group of a service, a tile has the state of the instance.
 * @typedef {{name: string, tiles: Tile[]}} Group
 */

/** The key of the tile that the Tab key reaches. */
let current = "";

/** The tags that can group members, the most useful first. @param {Member[]} members */
function groupingTags(members) {
  const byKey = groupBy(members.flatMap((member) => Object.keys(member.tags)), (key) => key);
  const keys = [...byKey.keys()].filter((key) => key !== "failing" && key !== "drained");

  const usage = (/** @type {string} */ key) => byKey.get(key)?.length ?? 0;
  keys.sort((a, b) => usage(b) - usage(a) || Number(b === "role") - Number(a === "role") || compare(a, b));
  return keys.slice(0, GROUPS_MAX);
}

/** @param {Member[]} members @param {string[]} keys */
function defaultGrouping(members, keys) {
  if (store.summary?.site && new Set(members.map(siteOf)).size > 1) return "tag:site";
  if (members.length <= CARDS_MAX) return "none";

  const key = keys.find((key) => {
    const { size } = new Set(members.map((member) => member.tags[key]));
    return size > 1 && size <= Math.min(DEFAULT_GROUPS_MAX, members.length / 2);
  });
  return key === undefined ? "none" : `tag:${key}`;
}

/** @param {Member[]} members @param {string} grouping `none`, `service` or `tag:KEY`. @returns {Group[]} */
function groupsOf(members, grouping) {
  const key = grouping.slice("tag:".length);
  const placed = members.toSorted((a, b) => compare(a.name, b.name)).flatMap((member) => {
    if (grouping === "service" && member.instances.length) {
      return member.instances.map((it) => ({ member, state: it.state, problems: it.problems, group: serviceName(it) }));
    }

    const tile = { member, state: member.state, title: member.title, problems: member.problems };
    if (grouping === "tag:site" && store.summary?.site) return [{ ...tile, group: siteOf(member) }];
    return [{ ...tile, group: grouping.startsWith("tag:") && Object.hasOwn(member.tags, key) ? member.tags[key] : "" }];
  });

  const byName = groupBy(placed, (tile) => tile.group);
  const rest = byName.get("");
  byName.delete("");

  const groups = [...byName].map(([name, tiles]) => ({ name, tiles })).sort((a, b) => compare(a.name, b.name));
  const excess = groups.splice(GROUPS_MAX);
  if (excess.length) {
    groups.push({
      name: plural(excess.length, "more group"),
      tiles: excess.flatMap((it) => it.tiles),
    });
  }
  if (rest) groups.push({ name: groups.length ? `no ${grouping === "service" ? grouping : key}` : "", tiles: rest });
  return groups;
}

/**
 * The map, and the control that chooses its groups.
 * @param {Cluster} cluster @param {Route["parameters"]} parameters `group` and `q`.
 */
export function clusterMap({ members, services }, parameters) {
  const keys = groupingTags(members);
  const grouping = parameters.group ?? defaultGrouping(members, keys);
  const groups = groupsOf(search(members, parameters.q, memberTexts), grouping);

  const choices = new Set([
    "none",
    ...services.length ? ["service"] : [],
    ...keys.map((key) => `tag:${key}`),
    grouping,
  ]);
  const option = (/** @type {string} */ value) =>
    h("option", { key: value, value }, value === "none" ? "nothing" : printable(value.replace(/^tag:/, "tag ")));
  const onchange = (/** @type {{target: HTMLSelectElement}} */ event) => {
    location.hash = hrefWith({ group: event.target.value });
    redraw();
  };
  const control = h(
    "label.inline",
    null,
    "Group by",
    h("select", { value: grouping, onchange }, [...choices].map(option)),
  );

  return { control, picture: groups.length ? picture(groups) : empty("No member matches") };
}

/** @param {Group} group @param {Tile} tile */
const keyOf = (group, tile) => `${group.name}\n${tile.member.name}`;

/** @param {Group[]} groups */
function picture(groups) {
  const total = groups.reduce((sum, group) => sum + group.tiles.length, 0);
  const longest = groups.flatMap((group) => group.tiles).reduce((most, it) => Math.max(most, it.member.name.length), 0);
  const letters = Math.min(longest, LETTERS_MAX);
  const namesFit = total <= NAMED_MAX && total * letters <= ALL_LETTERS_MAX;
  const size = total <= CARDS_MAX ? "card" : namesFit ? "named" : "dot";

  // A few groups get a row each, with the name beside it. Many groups flow in columns.
  const hasRows = size === "named" || (size === "dot" && groups.length <= DEFAULT_GROUPS_MAX);

  const allowance = Math.floor(TILES_MAX / groups.length);
  const drawn = groups.map(({ tiles }) => total > TILES_MAX ? tiles.filter(hasProblem).slice(0, allowance) : tiles);
  const keys = groups.flatMap((group, index) => drawn[index].map((tile) => keyOf(group, tile)));
  const stop = keys.includes(current) ? current : keys[0];

  const onfocus = (/** @type {{target: HTMLElement}} */ { target }) => {
    placeLabel({ target });
    if (target.dataset.key === stop) return;
    current = target.dataset.key ?? "";
    // The focus can move while the page is drawn.
    queueMicrotask(redraw);
  };
  const tileOf = (/** @type {Group} */ group, /** @type {Tile} */ it) => {
    const key = keyOf(group, it);
    return tile(it, size, { key, "data-key": key, tabindex: key === stop ? 0 : -1, onfocus });
  };

  const sections = groups.map((group, index) => {
    const omitted = group.tiles.length - drawn[index].length;
    return h(
      "div.group",
      {
        key: group.name,
        role: "group",
        "aria-label": printable(group.name) || "All members",
        "--count": group.tiles.length,
      },
      group.name && h("h3", null, untrusted(group.name), " ", h("span", null, number(group.tiles.length))),
      h("div.tiles", null, drawn[index].map((it) => tileOf(group, it))),
      omitted > 0 && h("p.muted", null, `${plural(omitted, "member")} not drawn. Search to see them.`),
      size === "dot" && namedProblems(group.tiles.filter(hasProblem)),
    );
  });
  return [
    h("div.map", {
      "data-size": size,
      "data-rows": hasRows,
      "--letters": letters,
      onkeydown: moveFocus,
      onpointerover: placeLabel,
    }, sections),
    h("p.keys", null, "Arrow keys move, P goes to the next problem, Enter opens a member."),
  ];
}

/** @param {Tile} tile @param {string} size @param {Attributes} attributes */
function tile({ member, state, title, problems }, size, attributes) {
  const causes = problems.map((problem) => problem.text).filter((text) => text !== `Member ${state}`);
  const label = printable([`${member.name}: ${title ?? state}`, ...causes].join(". "));
  const status = title ? printable(title) : stateText(member, state);
  return h(
    "a.tile",
    { ...attributes, href: href("members", member.name), "data-state": state, "aria-label": label },
    size !== "dot" && [symbol(state), untrusted(member.name)],
    size === "card" && h("small", null, status, h("br"), printable(member.addr)),
  );
}

/** A member that still serves must not look as if it could be rebooted. @param {Member} member @param {State} state */
function stateText({ instances }, state) {
  const held = instances.find((it) => it.state === state && isHeld(it));
  if (held?.problems.length) return printable(held.problems[0].text);
  if (state !== "drained" || !instances.some((it) => it.available)) return state;

  const drained = instances.filter((it) => it.state === "drained").map((it) => it.id);
  return `${drained.length === 1 ? printable(drained[0]) : plural(drained.length, "service")} drained`;
}

/** The tiles have the same links and names, so keyboards and screen readers skip these. @param {Tile[]} tiles */
function namedProblems(tiles) {
  const link = (/** @type {Tile} */ { member, state }) =>
    h("a", { href: href("members", member.name), tabindex: -1 }, symbol(state), untrusted(member.name));
  const more = tiles.length > NAMES_MAX && h("span.muted", null, `and ${number(tiles.length - NAMES_MAX)} more`);
  return tiles.length > 0 && h("p.named", { "aria-hidden": "true" }, tiles.slice(0, NAMES_MAX).map(link), more);
}

/** The label of a tile at the edge of the window extends towards the middle. @param {{target: HTMLElement}} event */
function placeLabel({ target }) {
  const tile = /** @type {HTMLElement | null} */ (target.closest(".tile"));
  tile?.style.setProperty("--side", `${tile.getBoundingClientRect().x / innerWidth}`);
}

/** @param {KeyboardEvent & {target: HTMLElement, currentTarget: HTMLElement}} event */
function moveFocus(event) {
  if (event.altKey || event.ctrlKey || event.metaKey) return;
  const tiles = /** @type {HTMLElement[]} */ ([...event.currentTarget.querySelectorAll(".tile")]);
  const index = tiles.indexOf(event.target);
  const isProblem = (/** @type {HTMLElement} */ it) => hasProblem({ state: /** @type {State} */ (it.dataset.state) });

  /** @type {Record<string, () => HTMLElement | undefined>} */
  const moves = {
    arrowleft: () => tiles[index - 1],
    arrowright: () => tiles[index + 1],
    arrowup: () => nearest(tiles, event.target, -1),
    arrowdown: () => nearest(tiles, event.target, 1),
    home: () => tiles[0],
    end: () => tiles.at(-1),
    p: () => tiles.slice(index + 1).find(isProblem) ?? tiles.find(isProblem),
  };
  const move = moves[event.key.toLowerCase()];
  if (!move) return;
  event.preventDefault();
  move()?.focus();
}

/** The nearest tile above (-1) or below (1). @param {HTMLElement[]} tiles @param {HTMLElement} from @param {number} sign */
function nearest(tiles, from, sign) {
  const origin = from.getBoundingClientRect();
  const candidates = tiles.map((element) => {
    const { x, y } = element.getBoundingClientRect();
    const ahead = (y - origin.y) * sign;
    return { element, ahead, distance: ahead + 2 * Math.abs(x - origin.x) };
  });
  return candidates.filter(({ ahead }) => ahead > 1).sort((a, b) => a.distance - b.distance)[0]?.element;
}
