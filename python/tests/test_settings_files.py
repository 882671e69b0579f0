"""Other programs read the files of `concord mirror` with the names, values and types of the store."""

import json
import random
import shutil
import subprocess

import dotenv
import pytest
import tomli
import yaml
from processes import PATIENCE

SETTINGS = 400
# Texts that some format or reader takes for another type, or for its own syntax.
WORDS = [
    *"y N no On off true False null ~ .inf -.INF .nan 0 -0 0123 0o17 0x1F 0b1 1_000 1.10 1e3 +1 .5 1:30".split(),
    *"2030-01-31 2030-01-31T12:00:00Z 12:00:00 << = --- ... !!str &a *a ${A} ${A:-b} $A $(a) \\n \\u0041".split(),
    *["'''", '"""', "\\\\", "\r\n", ": ", " #", "- ", "? ", "~/", ":~", "export "],
]
CHARACTERS = "aZ7 \t\n\r'\"\\`$#%&*!?|<>=,.:;@^_-+()[]{}\x01\x1b\x7f\x85\xa0é\u2028\u200b\ufeff\uffff\U0001f600"
NUMBERS = [0, -1, 2**53 + 1, 2**63 - 1, -(2**63), 0.5, -2.0, 0.1, 1e-7, 1e16, 1e21, 1.5e300, 5e-324]
READERS = {"json": json.loads, "toml": tomli.loads, "yaml": yaml.safe_load}


def text(chance):
    return "".join(chance.choice(chance.choice([WORDS, CHARACTERS])) for _ in range(chance.choice([0, 1, 1, 2, 3, 6])))


def value(chance, has_null, levels=2):
    kind = chance.randrange(8 if levels else 6)
    if kind < 4:
        return text(chance)
    if kind < 6:
        return chance.choice([*NUMBERS, True, False, *([None, 2**64 - 1] if has_null else [])])
    items = [value(chance, has_null, levels - 1) for _ in range(chance.randrange(4))]
    return items if kind == 6 else {text(chance): item for item in items}


def folder(chance, has_null, size):
    """Returns a tree of settings. Its objects are folders, so only lists contain others."""
    tree = {}
    while len(tree) < size:
        name = text(chance).replace("/", "") or "a"
        item = value(chance, has_null)
        tree[name] = [item] if isinstance(item, dict) else item
        if size > 1 and chance.random() < 0.2:
            tree[name] = folder(chance, has_null, chance.choice([1, 3]))
    return tree


def is_folder(item):
    return isinstance(item, dict) and item and all(name and "/" not in name for name in item)


def keys_of(tree, prefix=""):
    keys = {}
    for name, item in tree.items():
        keys |= keys_of(item, f"{prefix}{name}/") if is_folder(item) else {prefix + name: item}
    return keys


def typed(settings):
    """In Python, 1, 1.0 and True are equal. Their JSON is not."""
    return {name: json.dumps(item, sort_keys=True) for name, item in settings.items()}


def concord(node, *arguments, **options):
    command = ["concord", "--endpoints", node.address, "--timeout", f"{PATIENCE}s", *arguments]
    return subprocess.check_output(command, timeout=PATIENCE, **options)


def mirror(node, settings, file):
    records = "".join(json.dumps({"key": f"app/{name}", "value": item}) + "\n" for name, item in settings.items())
    concord(node, "import", "-", input=records.encode())
    concord(node, "mirror", file, "--prefix", "app/", "--once")


def imported(node, remote, file, *options):
    concord(node, "import", file, "--to-prefix", "copy/", *options)
    return {record.key.removeprefix("copy/"): record.value for record in remote.scan("copy/")}


@pytest.mark.parametrize("ending", READERS)
def test_nested_formats_keep_names_values_and_types(node, remote, tmp_path, ending):
    tree = folder(random.Random(ending), has_null=ending != "toml", size=SETTINGS)
    tree["web"] = {"port": 80, "tls": {}, "routes": {"/": "no", "k.io/class": {"a": 1}}, "unnamed": {"": 1}}
    file = tmp_path / f"settings.{ending}"
    mirror(node, keys_of(tree), file)
    assert typed(READERS[ending](file.read_bytes().decode())) == typed(tree)
    options = ["--format", "json-nested"] if ending == "json" else []
    assert typed(imported(node, remote, file, *options)) == typed(keys_of(tree))


def read_by_sh(file):
    script = f'set -a; . "$0"; exec {shutil.which("env")} -0'
    output = subprocess.check_output([shutil.which("sh"), "-c", script, file], env={}, cwd=file.parent)
    pairs = (entry.split("=", 1) for entry in output.decode().split("\0") if entry.startswith("V"))
    return dict(pairs)


def is_misread_by_dotenv(item):
    """The last row of the table in docs/guide/configuration.md."""
    return ("$" in item or "`" in item) and ("'" in item or "\\\\" in item or item.endswith("\\"))


def with_line_feeds(variables):
    return {name: item.replace("\r\n", "\n").replace("\r", "\n") for name, item in variables.items()}


def test_readers_of_an_env_file_differ_only_as_the_manual_says(node, remote, tmp_path):
    chance = random.Random("env")
    settings = {}
    variables = {}
    for number in range(2 * SETTINGS):
        # An empty key that ends with `/` would be a folder.
        name = f"v{number}/{text(chance)}a"
        variable = "".join(letter.upper() if letter.isascii() and letter.isalnum() else "_" for letter in name)
        settings[name] = variables[variable] = text(chance)
    file = tmp_path / "settings.env"
    mirror(node, settings, file)

    assert read_by_sh(file) == variables
    expected = with_line_feeds(variables)
    assert imported(node, remote, file) == expected

    exact = dotenv.dotenv_values(file, interpolate=False)
    misread = {name for name, item in expected.items() if exact.get(name) != item}
    assert misread and misread == {name for name, item in variables.items() if is_misread_by_dotenv(item)}
    expanded = {name for name, item in dotenv.dotenv_values(file).items() if item != exact[name]}
    assert expanded and all("${" in exact[name] for name in expanded)
