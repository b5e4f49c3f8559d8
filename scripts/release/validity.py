"""Decides whether the result of a long check is still valid. It needs only the standard library.

A check depends on the modules that it has imported, on their scripts and data files, and on its
``reads``. The byte code shows the imports of all its processes, whatever their environment variables.
"""

import hashlib
import json
import re
import shutil
import subprocess
from pathlib import PurePosixPath

from .checks import LIBRARY

RECORD = "scripts/release/long_checks.json"


class Checkout:
    """The files that git does not ignore, as they are now."""

    def __init__(self, root):
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        names = subprocess.check_output(command, cwd=root, text=True).split("\0")
        # neither the results nor the manual that quotes them may void a result
        names = {name for name in names if name != RECORD and not name.endswith(".md")}
        self._root = root
        self._files = sorted(name for name in names if (root / name).is_file())
        self._modules = [PurePosixPath(name) for name in self._files if name.endswith(".py")]

    def forget_imports(self):
        for folder in {module.parent for module in self._modules}:
            if (cache := self._root / folder / "__pycache__").exists():
                shutil.rmtree(cache)

    def describe_dependencies(self, check):
        """Return the fields of a result that say what the check has used since ``forget_imports``."""
        imported = [one for one in self._modules if self._has_byte_code(one)]
        paths = {
            *check.reads,
            *map(str, imported),
            *self._list_data(imported),
            *self._list_programs(imported),
        }
        if not any(one.parts[0] in LIBRARY for one in imported):
            paths.update(LIBRARY)  # it must have run a copy
        paths = sorted(path for path in paths if paths.isdisjoint(map(str, PurePosixPath(path).parents)))
        return {"paths": " ".join(paths), "digest": self.digest(paths)}

    def digest(self, paths):
        """Return a hash of files and folders. It ignores ``.dev0``, so the checks can precede the release."""
        digest, starts = hashlib.sha256(), tuple(f"{path}/" for path in paths)
        for name in self._files:
            if f"{name}/".startswith(starts):
                content = re.sub(rb"(?<=\d)\.dev0\b", b"", (self._root / name).read_bytes())
                digest.update(name.encode() + hashlib.sha256(content).digest())
        return digest.hexdigest()[:16]

    def _has_byte_code(self, module):
        return any((self._root / module.parent / "__pycache__").glob(f"{module.stem}.*.pyc"))

    def _list_programs(self, imported):
        """Yield the files in or below a module's folder that it names. A script leaves no byte code."""
        for module in imported:
            for name in re.findall(r'"(\w+\.py)"', (self._root / module).read_text(encoding="utf-8")):
                yield from (
                    str(one) for one in self._modules if one.name == name and module.parent in one.parents
                )

    def _list_data(self, imported):
        """Yield the data files of each package of which more than ``__init__.py`` was imported."""
        packages = {one.parent for one in self._modules}
        used = {one.parent for one in imported if one.stem != "__init__" and one.parent.name}
        for file in map(PurePosixPath, self._files):
            if file.suffix != ".py" and next(filter(packages.__contains__, file.parents), None) in used:
                yield str(file)


def read_record(root):
    """Return the results that the repository records."""
    return json.loads(record.read_text()) if (record := root / RECORD).exists() else {}


def list_open(checks, results, root):
    """Return the names of the checks that have not passed with their present command and code."""
    checkout = Checkout(root)

    def is_valid(check, result):
        paths = [*check.reads, *result.get("paths", "").split()]
        return (
            result.items() >= {"ok": True, "command": check.command, "digest": checkout.digest(paths)}.items()
        )

    return [name for name, check in checks.items() if not is_valid(check, results.get(name, {}))]
