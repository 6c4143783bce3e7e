// A secured client that has started without a server. TOKEN_FILE is the path of its local token.
import { readFile } from "node:fs/promises";
import { browse, env, inspect } from "./harness.js";

browse("the page names the local token, and signs in with that alone", async (page) => {
  await page.goto("");
  const refusal = page.getByRole("alert").filter({ hasText: env("TOKEN_FILE") });
  await refusal.waitFor();
  await inspect(page, "local-token");
  await refusal.getByRole("link", { name: "Sign in" }).click();
  const signIn = async (/** @type {string} */ secret) => {
    await page.getByLabel("Secret ID of a token").fill(secret);
    await page.getByRole("button", { name: "Sign in with the token" }).click();
  };
  await signIn("00000000-0000-4000-8000-000000000001");
  await page.getByText("You are not signed in").waitFor();
  await signIn(await readFile(env("TOKEN_FILE"), "utf8"));
  await page
    .getByRole("table", { name: "Allocations" })
    .getByRole("row", { name: /till.*running/ })
    .waitFor();
});
