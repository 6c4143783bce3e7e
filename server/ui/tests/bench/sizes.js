// Sizes of the files, as the agent sends them.
import { browse } from "../harness.js";
import { downloadAll, figure, open } from "./shared.js";

browse("sizes", async (page) => {
  await open(page, "jobs");
  const loaded = await page.evaluate(() => performance.getEntriesByType("resource").map((it) => it.name));
  const sizes = [...(await downloadAll(page))];
  /** @param {(file: string) => boolean} counts */
  const size = (counts) =>
    `${Math.round(sizes.reduce((sum, [file, bytes]) => sum + (counts(file) ? bytes : 0), 0) / 1000)} KB`;
  figure(
    "JavaScript of the list of jobs, gzipped",
    size((file) => file.endsWith(".js") && loaded.some((it) => it.endsWith(`/${file}`))),
    "≤ 40 KB",
  );
  figure(
    "JavaScript of all own pages, gzipped",
    size((file) => /^(?!lib\/).*\.js$/.test(file)),
    "≤ 120 KB",
  );
  figure(
    "scripts, styles and libraries in the binary",
    size(() => true),
    "≤ 1500 KB",
  );
});
