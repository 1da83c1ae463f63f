// Asks for the token. It stays only in memory.

import { get, setToken } from "../api.js";
import { follow } from "../connection.js";
import { h } from "../dom.js";
import { Form } from "../forms.js";
import { code, heading } from "../parts.js";

const form = new Form();

async function connect() {
  setToken(form.get("token"));
  form.values = {};
  await get("v1/summary");
  follow();
  return "";
}

export function loginView() {
  return h(
    "div.panel.login",
    null,
    heading("This agent requires a token", ["Enter a token, or ", code("rpc_auth"), ". The page does not store it."]),
    form.markup("Token", connect, [
      form.field("token", "Token", { type: "password", autocomplete: "off", required: true }),
      h("div.actions", null, h("button.primary", null, "Connect"), form.status()),
    ]),
  );
}
