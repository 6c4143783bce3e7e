"""Collects the licences of the third-party code that is linked into orch."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import TypedDict

LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".py", ".yml"}
RULE = "=" * 80

INTRODUCTION = """\
The orch binary contains the Rust crates listed here, and C libraries that some
of them bundle. The source code of each is published on crates.io under its name
and version. The licence texts follow the list, each with the crates it covers.

The web UI in the binary contains packages from npm. Its page "Settings" links to
their licence texts, which are part of the binary.
"""


class Package(TypedDict):
    """A package in the output of `cargo metadata`."""

    name: str
    version: str
    source: str | None
    license: str | None
    license_file: str | None
    authors: list[str]
    manifest_path: str


def output(checkout: Path, *command: str) -> str:
    return subprocess.run(command, cwd=checkout, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_packages(checkout: Path, target: str) -> list[Package]:
    # The graph of `cargo metadata` has the features of the whole workspace, tests included; `cargo tree` has orch's.
    tree = output(
        checkout, "cargo", "tree", "--locked", "-p", "orch", "--target", target, "--edges=normal,no-proc-macro",
        "--prefix=none",
    )
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    metadata = output(checkout, "cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", target)
    packages: list[Package] = json.loads(metadata)["packages"]
    found = [package for package in packages if package["source"] and (package["name"], package["version"]) in linked]
    return sorted(found, key=lambda package: (package["name"], package["version"]))


def licence_files(package: Package, standard_texts: Path) -> list[Path]:
    """The package's licence files at any depth, since bundled C libraries have their own."""
    directory = Path(package["manifest_path"]).parent
    files = {
        path
        for path in directory.rglob("*")
        if (LICENCE_FILE.match(path.name) or path.parent.name.lower() == "licenses")
        and path.suffix not in SOURCE_SUFFIXES
        and path.is_file()
    }
    if package["license_file"]:
        files.add(directory / package["license_file"])
    if files:
        return sorted(files)

    # Some crates are published without a licence file. They get the standard text of each licence that they name.
    names = [name for name in re.findall(r"[\w.+-]+", package["license"] or "") if name not in {"AND", "OR", "WITH"}]
    standard = [standard_texts / f"{name}.txt" for name in names]
    if not standard or not all(path.is_file() for path in standard):
        sys.exit(f"package: {package['name']} has no licence file, and {standard_texts} lacks {package['license']}")
    return standard


def third_party(checkout: Path, target: str) -> dict[str, bytes]:
    """The documents that a package of orch for `target` must carry, by file name."""
    rust_documents = Path(output(checkout, "rustc", "--print=sysroot").strip()) / "share/doc/rust"
    lines = [INTRODUCTION]
    crates_by_text: defaultdict[str, list[str]] = defaultdict(list)
    for package in linked_packages(checkout, target):
        crate = f"{package['name']} {package['version']}"
        lines.append(f"{crate}: {package['license'] or 'see its licence text'}")
        lines += [f"    {author}" for author in package["authors"]]
        for path in licence_files(package, rust_documents / "licenses"):
            crates_by_text[path.read_text("utf-8", "replace").strip("\n")].append(f"{crate} ({path.name})")
    for text, crates in crates_by_text.items():
        lines += ["", RULE, *crates, RULE, "", text]
    return {
        "THIRD-PARTY-LICENSES": "\n".join([*lines, ""]).encode(),
        "COPYRIGHT-rust-library.html": (rust_documents / "COPYRIGHT-library.html").read_bytes(),
    }
