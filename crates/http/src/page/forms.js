// Forms whose input and result survive updates of the page and changes of the view.

import { reasonOf } from "./api.js";
import { h } from "./dom.js";
import { redraw } from "./store.js";

export class Form {
  /** @type {Record<string, string>} The input, by the name of its field. */
  values = {};
  message = "";
  #hasFailed = false;
  #isBusy = false;

  get isBusy() {
    return this.#isBusy;
  }

  /** @param {string} name */
  get(name) {
    return this.values[name] ?? "";
  }

  /** @param {string} name @param {string} label @param {Attributes} [attributes] */
  field(name, label, attributes = {}, tag = "input") {
    const oninput = (/** @type {{target: HTMLInputElement}} */ event) => {
      this.values[name] = event.target.value;
      redraw();
    };
    return h("label.field", { key: name }, label, h(tag, { ...attributes, value: this.get(name), oninput }));
  }

  /** Its value is "true" while it is checked, and empty otherwise. @param {string} name @param {string} label */
  checkbox(name, label) {
    const onchange = (/** @type {{target: HTMLInputElement}} */ event) => {
      this.values[name] = event.target.checked ? "true" : "";
      redraw();
    };
    const input = h("input", { type: "checkbox", checked: Boolean(this.get(name)), onchange });
    return h("label.inline", { key: name }, input, label);
  }

  status() {
    return h("span.status", { role: "status", "data-state": this.#hasFailed && "failed" }, this.message);
  }

  /**
   * Runs one action at a time, and shows its result. Buttons stay enabled, so that they keep the focus.
   * @param {() => Promise<string>} action
   */
  async run(action) {
    if (this.#isBusy) return;
    this.#isBusy = true;
    this.#hasFailed = false;
    this.message = "Waiting…";
    redraw();

    try {
      this.message = await action();
    } catch (error) {
      this.message = `Error: ${reasonOf(error)}`;
      this.#hasFailed = true;
    }
    this.#isBusy = false;
    redraw();
  }

  /** @param {string} label @param {() => Promise<string>} action @param {Content[]} content */
  markup(label, action, ...content) {
    const onsubmit = (/** @type {Event} */ event) => {
      event.preventDefault();
      this.run(action);
    };
    const attributes = {
      "aria-label": label,
      spellcheck: "false",
      autocapitalize: "off",
      autocomplete: "off",
      onsubmit,
    };
    return h("form", attributes, content);
  }
}
