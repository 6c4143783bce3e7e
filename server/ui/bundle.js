// Prepares the files of the web UI for the binary. Usage: node bundle.js DIRECTORY, in which the libraries are installed.
// With `--plain` after that, it writes them as they are served to DIRECTORY/web, for an agent with ORCH_UI_DIR.
//
// Each module in `web/lib` becomes one file with the libraries that it exports. Our own modules are joined too, because a
// browser spends more time on a request than on a small module: `app.js` gets all that it imports at once, and each page its own.
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, relative, resolve } from "node:path";
import { gzipSync } from "node:zlib";

const out = resolve(process.argv[2] ?? "");
/** @type {typeof import("esbuild")} */
const esbuild = createRequire(join(out, "package.json"))("esbuild");

/**
 * @param {string} directory
 * @returns {string[]}
 */
function filesBelow(directory) {
  const entries = readdirSync(directory, { withFileTypes: true });
  return entries.flatMap((it) =>
    it.isDirectory() ? filesBelow(join(directory, it.name)) : [join(directory, it.name)],
  );
}

/** @param {string} directory A package. */
function licence(directory) {
  const { name, version } = JSON.parse(readFileSync(join(directory, "package.json"), "utf8"));
  const file = readdirSync(directory).find((it) => /^licen[cs]e/i.test(it));
  if (!file) throw new Error(`${name} has no licence file`);
  const rule = "=".repeat(80);
  return `${rule}\n${name} ${version}\n${rule}\n\n${readFileSync(join(directory, file), "utf8").trim()}\n`;
}

/** @type {Map<string, Uint8Array>} */
const files = new Map();
for (const path of filesBelow("web"))
  if (!/\.(js|css|ts|hcl)$/.test(path)) files.set(relative("web", path), readFileSync(path));

const WEB = resolve("web");

/**
 * A module, with the import that its markup needs. It comes last, so that errors have the lines of the file.
 * @param {import("esbuild").OnLoadArgs} module
 * @returns {import("esbuild").OnLoadResult}
 */
function withMarkup({ path }) {
  const text = readFileSync(path, "utf8");
  const hasMarkup = text.includes("</") || text.includes("/>");
  const runtime = `import { Fragment, h } from "./${relative(dirname(path), join(WEB, "lib/core.js"))}";`;
  return { contents: hasMarkup ? `${text}\n${runtime}` : text, loader: "jsx" };
}

/**
 * Joins our own modules. Libraries stay apart.
 * @param {import("esbuild").BuildOptions} options
 * @param {(module: string, isLazy: boolean) => string | undefined} [fileOf] The file that has an imported module, if it is not joined.
 */
async function joinModules(options, fileOf) {
  /** @param {import("esbuild").OnResolveArgs} imported */
  const leaveApart = ({ path, resolveDir, kind }) => {
    const module = relative(WEB, resolve(resolveDir, path));
    const file = module.startsWith("lib/") ? module : fileOf?.(module, kind === "dynamic-import");
    return file && kind !== "entry-point" ? { path: `./${file}`, external: true } : undefined;
  };
  /** @param {import("esbuild").PluginBuild} build */
  const setup = (build) => {
    build.onResolve({ filter: /\.js$/ }, leaveApart);
    build.onLoad({ filter: /\.js$/ }, withMarkup);
  };
  const plugins = [{ name: "own modules", setup }];
  const form = /** @type {const} */ ({
    // Calls of `h` are shorter than those of the runtime that `tsconfig.json` names for its types.
    tsconfigRaw: { compilerOptions: { jsx: "react", jsxFactory: "h", jsxFragmentFactory: "Fragment" } },
    loader: { ".hcl": "text" },
    bundle: true,
    format: "esm",
    minify: true,
    charset: "utf8",
    metafile: true,
    write: false,
  });
  return esbuild.build({ absWorkingDir: WEB, outdir: WEB, plugins, ...options, ...form });
}

/** @type {(built: {outputFiles: import("esbuild").OutputFile[]}) => void} */
const keep = ({ outputFiles }) => outputFiles.forEach((file) => files.set(relative(WEB, file.path), file.contents));

/** @type {(module: string) => string} All joined scripts lie in one directory, so that an import is the same in each. */
const nameOf = (module) => module.replace(/\.js$/, "").replaceAll("/", "-");

/** @type {Set<string>} The modules that `app.js` loads on demand. */
const lazy = new Set();
/** @type {(module: string, isLazy: boolean) => string | undefined} */
const lazyFile = (module, isLazy) => (isLazy ? (lazy.add(module), `${nameOf(module)}.js`) : undefined);
const frame = Object.keys((await joinModules({ entryPoints: ["app.js"] }, lazyFile)).metafile.inputs);

// `app.js` exports all that its modules do. A name that two of them export is an error of the build.
const separate = await joinModules({ entryPoints: frame }, (module) => module);
const exported = Object.values(separate.metafile.outputs).map(({ entryPoint, exports }) => {
  return `export { ${exports.filter((name) => name !== "default").join()} } from "./${entryPoint}";`;
});
const stdin = { contents: `import "./app.js";\n${exported.join("\n")}`, resolveDir: WEB };
keep(await joinModules({ stdin, outdir: undefined, outfile: "app.js", allowOverwrite: true }, lazyFile));
const pages = [...lazy].sort().map((module) => ({ in: module, out: nameOf(module) }));
keep(
  await joinModules({ entryPoints: pages, splitting: true }, (module) =>
    frame.includes(module) ? "app.js" : undefined,
  ),
);
keep(
  await joinModules({
    entryPoints: ["worker.js", "styles.css", "pages/charts.css", "pages/exec/exec.css"],
    allowOverwrite: true,
  }),
);

// Copied, so that imports resolve to the installed libraries and not to those of a checkout's own `npm ci`.
const entries = join(out, "lib");
rmSync(entries, { recursive: true, force: true });
mkdirSync(entries, { recursive: true });
for (const path of filesBelow("web/lib")) writeFileSync(join(out, relative("web", path)), readFileSync(path));
const built = esbuild.buildSync({
  absWorkingDir: out,
  entryPoints: filesBelow(entries).sort(),
  outdir: "bundled/lib",
  bundle: true,
  format: "esm",
  minify: true,
  legalComments: "none",
  metafile: true,
  write: false,
});
for (const file of built.outputFiles) files.set(relative(join(out, "bundled"), file.path), file.contents);

const packages = Object.keys(built.metafile.inputs).flatMap(
  (it) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(it)?.[0] ?? [],
);
const licences = [...new Set(packages)].sort().map((directory) => licence(join(out, directory)));
files.set(
  "licences.txt",
  Buffer.from(`The web UI of orch contains these packages from npm.\n\n${licences.join("\n")}`),
);

function writePlain() {
  for (const [path, contents] of files) {
    mkdirSync(dirname(join(out, "web", path)), { recursive: true });
    writeFileSync(join(out, "web", path), contents);
  }
}

function writeForBinary() {
  const hash = createHash("sha256");
  const compressed = join(out, "compressed");
  rmSync(compressed, { recursive: true, force: true });
  const rows = [...files]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([path, contents]) => {
      hash.update(`${path} ${contents.length}\n`).update(contents);
      const target = join(compressed, `${path}.gz`);
      mkdirSync(dirname(target), { recursive: true });
      writeFileSync(target, gzipSync(contents, { level: 9 }));
      return `    ("${path}", include_bytes!(concat!(env!("OUT_DIR"), "/compressed/${path}.gz"))),\n`;
    });
  writeFileSync(join(out, "files.rs"), `[\n${rows.join("")}]\n`);
  writeFileSync(join(out, "hash"), hash.digest("hex").slice(0, 16));
}

if (process.argv[3] === "--plain") writePlain();
else writeForBinary();
