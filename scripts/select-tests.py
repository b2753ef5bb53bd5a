"""Prints the options with which cargo builds no more than some tests need. scripts/test.sh runs them.

select-tests.py named NAME       the test binaries with a test whose name contains NAME; on a second line, the programs
                                 that these tests start
select-tests.py since REVISION   the packages whose tests the changes since that commit can affect
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

# With this package selected, dependencies have the features of the whole workspace, and are not compiled again.
FEATURES = "quorate-features"
# The tests of these packages start the binary, so cargo does not know that they depend on it.
START_THE_BINARY = {"quorate-tests", "quorate-lab"}
# The packages of the programs that those tests start.
PROGRAMS = {"quorate", "quorate-jepsen", "quorate-tests"}
# A change to one of these can affect any test.
SHARED = ("Cargo.toml", "Cargo.lock", ".cargo/", ".config/nextest.toml", "proto/", "tests/data/")
TEST = re.compile(r"^( *)#\[(?:tokio::)?test\b.*?\bfn (\w+)", re.MULTILINE | re.DOTALL)
INLINE_MODULE = re.compile(r"^mod (\w+) \{", re.MULTILINE)


@dataclass(frozen=True)
class Target:
    """A crate that cargo compiles into a test binary."""

    package: str
    option: str
    root: Path


@dataclass
class Package:
    name: str
    directory: Path
    targets: list[Target]
    dependencies: set[str]
    dev_dependencies: set[str]


def output(*command: str) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        sys.exit(f"error: {' '.join(command)} failed")
    return done.stdout


def read_packages() -> list[Package]:
    metadata = json.loads(output("cargo", "metadata", "--format-version=1", "--no-deps"))
    root, packages = metadata["workspace_root"], []
    for package in metadata["packages"]:
        name, targets = package["name"], []
        for target in package["targets"]:
            kind = target["kind"][0]
            option = f"--{kind}={target['name']}" if kind in ("test", "bin") else "--lib"
            if target["test"]:
                targets.append(Target(name, option, Path(target["src_path"]).relative_to(root)))
        # A module beside both a library and a binary counts as the library's.
        targets.sort(key=lambda it: it.option != "--lib")
        used = {it["name"] for it in package["dependencies"] if it["kind"] != "dev"}
        in_tests = {it["name"] for it in package["dependencies"] if it["kind"] == "dev"}
        packages.append(Package(name, Path(package["manifest_path"]).parent.relative_to(root), targets, used, in_tests))
    return packages


def git_files(*command: str) -> list[Path]:
    return [Path(name) for name in output("git", command[0], "-z", *command[1:]).split("\0") if name]


def sources(packages: list[Package]) -> Iterator[tuple[Target, Path, str]]:
    """Each Rust file that belongs to a test binary, with its text."""
    targets = [target for package in packages for target in package.targets]
    for directory in {target.root.parent for target in targets}:
        own = [target for target in targets if target.root.parent == directory]
        for file in directory.rglob("*.rs"):
            yield next((it for it in own if it.root == file), own[0]), file, file.read_text(encoding="utf-8")


def test_names(target: Target, file: Path, text: str) -> Iterator[str]:
    """The names of a file's tests, as nextest prints them."""
    module = () if file == target.root else file.relative_to(target.root.parent).with_suffix("").parts
    for test in TEST.finditer(text):
        inline = INLINE_MODULE.findall(text, 0, test.start())[-1:] if test[1] else []
        yield "::".join([*module, *inline, test[2]])


def named(packages: list[Package], name: str) -> None:
    files = list(sources(packages))
    last = name.rpartition("::")[2] or name
    found = [it for it in files if any(name in test for test in test_names(*it))]
    # A macro may generate the test.
    found = found or [it for it in files if re.search(rf"\b{re.escape(last)}\b", it[2])]
    if not found:
        sys.exit(f"error: the name of no test contains {name!r}")
    options, programs = {f"--package={FEATURES}"}, set()
    for target, _, text in found:
        options |= {f"--package={target.package}", target.option}
        if target.package in START_THE_BINARY and target.option != "--lib":
            programs |= {"quorate", *re.findall(r"quorate-jepsen", text)}
            # cargo builds it anyway for the tests of its own package.
            programs |= {"quorate-s3"} if target.package == "quorate-lab" else set()
    print(*sorted(options))
    print(*(f"--bin={program}" for program in sorted(programs)))


def since(packages: list[Package], revision: str) -> None:
    changed = git_files("diff", "--name-only", "--no-renames", revision, "--")
    changed += git_files("ls-files", "--others", "--exclude-standard")
    if any(str(file).startswith(SHARED) for file in changed):
        print("--workspace")
        return
    files = list(sources(packages))
    # The packages whose code has changed, and those of which only tests are affected.
    rebuilt: set[str] = set()
    tested: set[str] = set()
    for file in changed:
        owners = [package for package in packages if file.is_relative_to(package.directory)]
        if owners and file.suffix not in (".py", ".md"):
            owner = max(owners, key=lambda package: len(package.directory.parts))
            is_code = file.name in ("Cargo.toml", "build.rs") or file.is_relative_to(owner.directory / "src")
            (rebuilt if is_code else tested).add(owner.name)
        # Tests read pages of the manual and other files by their paths.
        if file.suffix != ".rs":
            tested |= {target.package for target, _, text in files if f'/{file.name}"' in text}
    while more := {package.name for package in packages if package.dependencies & rebuilt} - rebuilt:
        rebuilt |= more
    tested |= rebuilt | {package.name for package in packages if package.dev_dependencies & rebuilt}
    if rebuilt & PROGRAMS:
        tested |= START_THE_BINARY
    print(*(f"--package={name}" for name in sorted(tested | {FEATURES} if tested else ())))


def main() -> None:
    match sys.argv[1:]:
        case ["named", name]:
            named(read_packages(), name)
        case ["since", revision]:
            since(read_packages(), revision)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
