// A server with default settings, whose cluster is private.
import { browse, orch } from "./harness.js";

browse("the owner is signed in by the command, and everybody else is asked for a token", async (page) => {
  await page.goto("jobs");
  await page.getByRole("button", { name: "Sign in with the token" }).waitFor();
  await page.goto((await orch(["ui", "-show-url"])).match(/http\S+/)?.[0] ?? "");
  await page.getByText("No recovery key").waitFor();
  await page.goto("settings/tokens");
  await page.getByRole("heading", { name: "Your token" }).waitFor();
  await page.goto("administration/policies");
  await page.getByText("This cluster is private").waitFor();
});
