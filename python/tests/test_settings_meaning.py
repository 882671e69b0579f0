"""A program reads the same from a mirrored file as from the imported one, or the import has refused that.

`CONCORD_SETTINGS_FILES` sets the number of files of each format.
"""

import datetime
import json
import os
import random
import re
import subprocess

import dotenv
import javaproperties
import pytest
import ruamel.yaml
import tomli
import yaml
from processes import PATIENCE

FILES = int(os.environ.get("CONCORD_SETTINGS_FILES", "20"))
NAMES = ["a", "b", "db", "tls", "on", "80", "a.b", "a b", "é", "http_proxy"]
ODD_NAMES = ["k.io/x", "/", ""]
TEXTS = ["", "a", "no", "0644", "1.10", "a b", "it's", '"', "a\nb", "\\", "#", "//", "é😀", "{}", "null"]
PLAIN_YAML = "a 10.0.0.8 8080:80 30s 1 -7 0.5 1.0e+30 true False null ~ 2030-01-31 inf".split()
ODD_YAML = "no On y 0644 089 22:22 1.10 0.50 1e3 1e+30 1_000 0x1F 0o17 0b1 .5 +1 .inf".split()
NUMBERS = ["0", "-7", "0.50", "1e3", "1.10", "9007199254740993", "true", "false"]
PLAIN_TOML = [*NUMBERS, "0x1F", "0o644", "1_000", "+1", "2030-01-31", "12:00:00"]


def tree(chance, scalar, levels=3, is_root=True):
    """Returns mappings and lists around scalars, which are already written in their format."""
    kind = 0 if is_root else chance.randrange(6) if levels else 2
    if kind == 0:
        names = chance.sample(NAMES, chance.randrange(3, 8) if is_root else chance.randrange(4))
        names += [chance.choice(ODD_NAMES)] if chance.random() < (0.1 if is_root else 0.3) else []
        return {name: tree(chance, scalar, levels - 1, False) for name in names}
    if kind == 1:
        return [tree(chance, scalar, levels - 1, False) for _ in range(chance.randrange(3))]
    return scalar()


def quoted(text):
    return json.dumps(text, ensure_ascii=False)


def in_brackets(item, equals):
    if isinstance(item, dict):
        return "{" + ", ".join(quoted(name) + equals + in_brackets(field, equals) for name, field in item.items()) + "}"
    if isinstance(item, list):
        return "[" + ", ".join(in_brackets(field, equals) for field in item) + "]"
    return item


def scalar_of(chance, plain):
    return chance.choice(plain) if chance.random() < 0.6 else quoted(chance.choice(TEXTS))


def write_json(chance):
    return in_brackets(tree(chance, lambda: scalar_of(chance, [*NUMBERS, "null"])), ": ")


def write_toml(chance):
    root = tree(chance, lambda: scalar_of(chance, PLAIN_TOML))
    lines = [f"{quoted(name)} = {in_brackets(item, ' = ')}" for name, item in root.items() if type(item) is not dict]
    for name, table in root.items():
        if isinstance(table, dict):
            lines += [f"[{quoted(name)}]", *(f"{quoted(key)} = {in_brackets(it, ' = ')}" for key, it in table.items())]
    return "\n".join(lines)


def write_yaml(chance):
    def scalar():
        if chance.random() > 0.08:
            return scalar_of(chance, PLAIN_YAML)
        like_a_number = chance.choice("019") + "".join(chance.choices("0159._:e+-xob", k=chance.randrange(4))) + "0"
        return chance.choice([chance.choice(ODD_YAML), like_a_number])

    def lines(mapping, indent):
        for name, item in mapping.items():
            start = f"{indent}{name or quoted(name)}:"
            if isinstance(item, dict) and item and chance.random() < 0.7:
                yield start
                yield from lines(item, indent + "  ")
            else:
                yield f"{start} {in_brackets(item, ': ')}"

    return "\n".join(lines(tree(chance, scalar), ""))


def write_properties(chance):
    segments = ["a", "b", "db", "x[0]", "é"]
    names = {f"n{number}." + ".".join(chance.choices(segments, k=chance.randrange(1, 3))) for number in range(6)}
    names |= {chance.choice(["mime.text/html", "cors[/api/**].origins"])} if chance.random() < 0.2 else set()
    return javaproperties.dumps({name: chance.choice(TEXTS) for name in sorted(names)}, timestamp=False)


def write_env(chance):
    names = chance.sample(["http_proxy", "HTTP_PROXY", "TF_VAR_region", "A", "b", "_c1"], 4)
    return "\n".join(f"{name}={quoted(chance.choice(TEXTS))}" for name in names)


def with_names_and_dates_as_text(node):
    if node.id == "mapping":
        for name, field in node.value:
            name.tag = "tag:yaml.org,2002:str"
            with_names_and_dates_as_text(field)
    elif node.id == "sequence":
        for item in node.value:
            with_names_and_dates_as_text(item)
    elif str(node.tag).endswith(":timestamp"):
        node.tag = "tag:yaml.org,2002:str"
    return node


def read_yaml_1_1(file):
    loader = yaml.SafeLoader(file.read_bytes())
    return loader.construct_document(with_names_and_dates_as_text(loader.get_single_node()))


def read_yaml_1_2(file):
    reader = ruamel.yaml.YAML(typ="safe", pure=True)
    return reader.constructor.construct_document(with_names_and_dates_as_text(reader.compose(file.read_bytes())))


def read_json(file):
    return json.loads(file.read_bytes())


def read_toml(file):
    return tomli.loads(file.read_bytes().decode())


def read_properties(file):
    """`mirror` writes no .properties, so a program gets them as nested JSON, whose names it joins with dots."""

    def flat(item, path):
        if not isinstance(item, dict):
            return {".".join(path): item}
        return {name: text for part, field in item.items() for name, text in flat(field, [*path, part]).items()}

    return flat(read_json(file), []) if file.suffix == ".json" else javaproperties.loads(file.read_bytes())


def read_env(file):
    """Each variable also comes in capitals, which the original need not have."""
    variables = dotenv.dotenv_values(file, interpolate=False)
    return {name.upper(): item for name, item in variables.items()} | variables


def comparable(settings):
    """In Python, 1, 1.0 and True are equal. Their JSON is not."""

    def as_text(date):
        assert isinstance(date, datetime.date | datetime.time)
        return date.isoformat()

    return json.dumps(settings, sort_keys=True, default=as_text)


FORMATS = {
    "json-nested": (write_json, "json", [read_json]),
    "toml": (write_toml, "toml", [read_toml]),
    "yaml": (write_yaml, "yaml", [read_yaml_1_1, read_yaml_1_2]),
    "properties": (write_properties, "json", [read_properties]),
    "env": (write_env, "env", [read_env]),
}


@pytest.mark.parametrize("format_name", FORMATS)
def test_a_mirrored_file_means_the_same_as_its_original(node, tmp_path, format_name):
    def concord(*arguments):
        command = ["concord", "--endpoints", node.address, "--timeout", f"{PATIENCE}s", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)

    write, ending, readers = FORMATS[format_name]
    chance = random.Random(format_name)
    original = tmp_path / "original"
    mirrored = tmp_path / f"mirrored.{ending}"
    accepted = 0
    for number in range(FILES):
        text = write(chance) + "\n"
        original.write_bytes(text.encode())
        imported = concord("import", original, "--format", format_name, "--to-prefix", f"{number}/")
        if imported.returncode:
            assert imported.returncode == 4 and re.search(r"line \d+: .*`.*--format file", imported.stderr), text
            continue
        accepted += 1
        written = concord("mirror", mirrored, "--prefix", f"{number}/", "--once")
        assert written.returncode == 0, text + written.stderr
        for read in readers:
            assert comparable(read(mirrored)) == comparable(read(original)), text
    assert accepted >= FILES / 3
