// Asks for the token. The tab keeps it until it is closed.

import { get, setToken, storeToken } from "../api.js";
import { follow } from "../connection.js";
import { h } from "../dom.js";
import { Form } from "../forms.js";
import { code, heading } from "../parts.js";

const form = new Form();

async function connect() {
  setToken(form.get("token"));
  form.values = {};
  await get("v1/summary");
  storeToken();
  follow();
  return "";
}

export function loginView() {
  return h(
    "div.panel.login",
    null,
    heading("This agent requires a token", [
      "Enter a token from ",
      code("serf token add NAME"),
      " on its machine, or its ",
      code("rpc_auth"),
      ". This tab keeps it until you close the tab or log out.",
    ]),
    form.markup("Token", connect, [
      form.field("token", "Token", { type: "password", autocomplete: "off", required: true }),
      h("div.actions", null, h("button.primary", null, "Connect"), form.status()),
    ]),
  );
}
