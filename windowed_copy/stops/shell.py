"""Writes a command line for a shell, with variables in place of its passwords."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from windowed_copy.job_file import is_secret
from windowed_copy.line import Line

# After a port, the @ belongs to a setting or a path.
_LOGIN = re.compile(r"([\w+:]+://[^/:?;\[@]*:)(?!\d{1,5}[/?,;])([^@]+)(@[^@]*)")


@dataclass(frozen=True)
class Shell:
    """The user's shell.

    Attributes:
        program: How the user has called the kit.
        variables: The environment. A password that came from a variable is printed as that one.
    """

    program: str
    variables: Mapping[str, str]

    def command(self, line: Line) -> tuple[str, list[str]]:
        """Return the command, and the variables that the user must set before it can be run."""
        unset: list[str] = []
        words = [self.program, "copy"]
        for side, text in (("SOURCE", line.source), ("TARGET", line.target)):
            words.append(self._place(text, side, unset))
        return " ".join([*words, *self.flags(line, unset)]), unset

    def flags(self, line: Line, unset: list[str]) -> Iterator[str]:
        """Yield the words after the source and the target."""
        for flag, value in line.flags():
            yield flag
            if value is None:
                continue
            path, equals, text = value.partition("=")
            if flag in ("-s", "-t") and equals:
                name = f"{'SOURCE' if flag == '-s' else 'TARGET'}_{path}"
                if is_secret(path.rpartition(".")[2], ""):
                    yield f"{quoted(path)}={self._variable(text, name, unset)}"
                elif is_secret("", text):
                    yield f"{quoted(path)}={self._place(text, name, unset)}"
                else:
                    yield quoted(value)
            else:
                yield self._place(value, flag.strip("-"), unset)

    def _place(self, text: str, name: str, unset: list[str]) -> str:
        if not is_secret("", text):
            return quoted(text)
        for variable, value in sorted(self.variables.items()):
            if value == text and variable.isidentifier():
                return f'"${variable}"'
        login = _LOGIN.fullmatch(text)
        if login is None or is_secret("", login[1][:-1] + login[3]):
            return self._variable(text, f"WINDOWED_{name}", unset)
        password = self._variable(login[2], f"{name}_PASSWORD", unset)
        return quoted(login[1]) + password + quoted(login[3])

    def _variable(self, secret: str, name: str, unset: list[str]) -> str:
        name = re.sub(r"[^A-Z0-9]", "_", name.upper())
        for variable, value in sorted(self.variables.items()):
            # To name a variable such as USER would give the password away.
            is_fit = variable == name or (is_secret(variable, "") and variable.isidentifier())
            if value == secret and is_fit:
                return f'"${variable}"'
        unset.append(name)
        # The shell refuses to run the command while the variable is empty.
        return f'"${{{name}:?}}"'


def quoted(word: str) -> str:
    """Quote a word, in double quotes where these are easier to read."""
    is_plain = "'" in word and not re.search(r'["$`\\!]', word)
    return f'"{word}"' if is_plain else shlex.quote(word)
