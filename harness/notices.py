"""Prints the licences and notices of the crates and data in this machine's build of the binary."""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from harness import ROOT

NOTICE = re.compile(r"(?i)((un)?licen[cs]e|copying|copyright|notice)(?!.*\.rs$)")
DATA = {"Data for text search": "crates/isochrone-types/src/search/text_search/data/README.md"}


def run(command: str) -> str:
    return subprocess.check_output(command.split(), cwd=ROOT, encoding="utf-8").strip()


def linked_crates() -> list[dict[str, Any]]:
    tree = run("cargo tree --locked -p isochrone --edges normal,no-proc-macro --prefix none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(run("cargo metadata --locked --format-version 1 --filter-platform host-tuple"))
    return [p for p in metadata["packages"] if p["source"] and (p["name"], "v" + p["version"]) in linked]


def licence_files(crate: dict[str, Any]) -> list[Path]:
    """Its own, also those of code that it bundles. If it has none, the standard text of its licence."""
    own = [p for p in Path(crate["manifest_path"]).parent.rglob("*") if NOTICE.match(p.name) and p.is_file()]
    if own or crate["license"] == "0BSD":  # That licence asks for no notice.
        return sorted(own)
    texts = Path(run("rustc --print sysroot"), "share/doc/rust/licenses")
    choices = [texts / f"{name}.txt" for name in re.split("/| OR ", crate["license"] or "")]
    return [p for p in choices if p.exists()][:1] or sys.exit(f"{crate['name']} has no licence text")


def main() -> None:
    users = {(ROOT / path).read_text("utf-8").strip(): [name] for name, path in DATA.items()}
    print("Isochrone contains these crates. Their licences follow the list.\n")
    for crate in linked_crates():
        name = f"{crate['name']} {crate['version']}"
        print("; ".join(filter(None, [name, crate["license"], crate["repository"], *crate["authors"]])))
        for path in licence_files(crate):
            users.setdefault(path.read_text("utf-8", "replace").strip(), []).append(name)
    for text, names in users.items():
        print("", "=" * 80, *dict.fromkeys(names), "-" * 80, text, sep="\n")


if __name__ == "__main__":
    main()
