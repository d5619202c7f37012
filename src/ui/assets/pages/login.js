import { bind, cli, field, muted, notice } from "../components/basics.js";
import { connection, logIn, token } from "../data/connection.js";
import { ApiError } from "../data/transport.js";
import { h } from "../lib/dom.js";
import { redraw, retain } from "../lib/render.js";

export function loginPage() {
  const state = retain("login", () => ({ token: "", error: token() ? connection.error?.message : "", focused: false }));
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const typed = state.token.trim().replace(/^Bearer\s+/i, "");
    if (/^qrt_\w+$/.test(typed)) await logIn(typed).catch((error) => (state.error = ApiError.from(error).message));
    else state.error = "This is not an access token. One starts with qrt_ and has no spaces.";
    redraw();
  };
  const updated = (/** @type {HTMLElement} */ input) => {
    if (!state.focused) input.focus();
    state.focused = true;
  };
  // Only `quorate ui` asks for credentials over plain HTTP, and it takes no token.
  const form =
    location.protocol === "https:"
      ? [
          field(
            "Access token",
            h("input", {
              type: "password",
              required: true,
              autocomplete: "off",
              placeholder: "qrt_…",
              updated,
              ...bind(state, "token"),
            }),
          ),
          state.error && notice("bad", state.error),
          h("button.button.primary", {}, "Log in"),
          h(
            "div.field",
            {},
            muted("An administrator creates a token with"),
            cli("auth", "token", "create", "NAME", "--policy", "reader"),
          ),
        ]
      : notice("warn", connection.error?.message);
  return h(
    "main.login",
    {},
    h(
      "form.card.stack",
      { onsubmit },
      h("img", { src: "logo.svg", alt: "", width: 40, height: 40 }),
      h("h1", {}, "Log in to Quorate"),
      form,
      h("div.field", {}, muted("For a link with the login of your command line, run"), cli("ui")),
    ),
  );
}
