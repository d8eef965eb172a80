"""Takes the input and the sink from the manual. A package of your own does not need this file."""

from pathlib import Path

from setuptools import setup  # type: ignore[import-untyped]
from setuptools.command.build_py import build_py  # type: ignore[import-untyped]

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/connector_interface.md"
CLASS_BY_MODULE = {"input.py": "NumberedFiles", "sink.py": "SqliteSink"}


class BuildWithManual(build_py):  # type: ignore[misc]
    """Adds the Python block that defines each connector to the package."""

    def run(self) -> None:
        """Copy the package's own files, and write the two modules beside them."""
        super().run()
        text = PAGE.read_text(encoding="utf-8")
        blocks = [rest.partition("```")[0] for rest in text.split("```python\n")[1:]]
        for module, name in CLASS_BY_MODULE.items():
            [code] = [block for block in blocks if f"class {name}(" in block]
            Path(self.build_lib, "example_connectors", module).write_text(code, encoding="utf-8")


if __name__ == "__main__":
    setup(packages=["example_connectors"], cmdclass={"build_py": BuildWithManual})
