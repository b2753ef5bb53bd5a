"""Compares the flags of the real etcd with `quorate etcd --help` and the manual."""
import re
from collections import Counter
from pathlib import Path

from .commands import attempt, output

MANUAL = Path(__file__).parents[2] / "docs/etcd-flags.md"
EFFECT = "(mapped|ignored|rejected)"


def check_switches(programs, names):
    """Quorate must expect a value after the same flags as etcd. `--version` keeps both from starting."""
    arguments = []
    for name in names:
        status, error = attempt(programs.etcd, "--version", name)
        # If Quorate disagrees, this word is left over, and its error names the flag.
        word = name.removeprefix("--")
        if status == 0:
            arguments += [name, "--name", word]
        elif "flag needs an argument" in error:
            arguments += [name, word]
    assert len(arguments) > 2 * len(names), f"etcd's errors were not understood: {arguments}"
    output(programs.symlink, "--version", *arguments)


def flags(programs, _directory):
    usage = attempt(programs.etcd, "--help")[1]
    names = sorted(set(re.findall(r"^\s+(?:etcd (?:-h \| )?)?(--[a-z0-9-]+)", usage, re.MULTILINE)))
    assert len(names) > 100, f"found only {len(names)} flags in etcd --help"

    text = output(programs.quorate, "etcd", "--help")
    in_help = dict(re.findall(rf"^  (--\S+)\n\s+{EFFECT}", text, re.MULTILINE))
    missing = [name for name in names if name not in in_help]
    assert not missing, f"missing from quorate etcd --help: {missing}"

    check_switches(programs, [name for name in names if name != "--help"])

    in_manual = dict(re.findall(rf"^\| `(--\S+)` \| {EFFECT}", MANUAL.read_text(), re.MULTILINE))
    different = [name for name in names if in_manual.get(name) != in_help[name]]
    assert not different, f"missing from {MANUAL.name}, or with another effect than in --help: {different}"

    counts = Counter(in_help[name] for name in names)
    return f"of etcd's {len(names)} flags, " + ", ".join(f"{count} are {effect}" for effect, count in sorted(counts.items()))
