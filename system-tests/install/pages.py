"""The pages that the registries show, read from the packages themselves."""

import re
import zipfile
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from .indexes import file_of, manifest_of


@dataclass
class Page:
    text: str

    @classmethod
    def of_wheel(cls, wheel: Path) -> Self:
        with zipfile.ZipFile(wheel) as archive:
            (name,) = (name for name in archive.namelist() if name.endswith(".dist-info/METADATA"))
            return cls(archive.read(name).decode().partition("\n\n")[2])

    @classmethod
    def of_crate(cls, crate: Path) -> Self:
        return cls(file_of(crate, manifest_of(crate)["package"]["readme"]))

    def block(self, language: str) -> str:
        """Returns the only code block in a language."""
        (code,) = re.findall(rf"```{language}\b.*?\n(.*?)```", self.text, re.DOTALL)
        return str(code)

    def promised_outputs(self) -> list[str]:
        """Returns what the example prints in each run."""
        outputs = re.findall(r"prints `(.*?)`", self.text)
        assert outputs, self.text
        return outputs
