// Sizes of the files, as the agent sends them.
import { browse } from "../harness.js";
import { FILES, download, figure, open } from "./shared.js";

browse("sizes", async (page) => {
  await open(page, "jobs");
  const loaded = await page.evaluate(() => performance.getEntriesByType("resource").map((it) => it.name).filter((it) => it.endsWith(".js")));
  /** @param {string[]} files */
  const size = async (files) => {
    const lengths = await Promise.all(files.map((it) => download(page, it)));
    return `${Math.round(lengths.reduce((sum, length) => sum + length) / 1000)} KB`;
  };
  figure("JavaScript of the list of jobs, gzipped", await size([...new Set(loaded)]), "≤ 40 KB");
  figure("JavaScript of all own pages, gzipped", await size(FILES.filter((it) => /^(?!lib\/).*\.js$/.test(it))), "≤ 120 KB");
  figure("scripts, styles and libraries in the binary", await size(FILES), "≤ 1500 KB");
});
