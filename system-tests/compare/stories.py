"""Provides the stories: those of stories.txt, families of similar ones, and one for all other routes."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from urllib.parse import parse_qsl

from calls import Call
from help_pages import Commands
from openapi import Api

Story = list[Call]

# These routes reshape a node, so only a story that names them calls them.
DISRUPTIVE = re.compile(r"^(?!GET).*/(cluster|calls|restore)|/backups/now|/archived")


def all_stories(api: Api, commands: Commands) -> list[Story]:
    texts = [*written_stories(), *stories_of_holders(), *stories_of_jobs()]
    stories = [[parse(line, api, commands) for line in lines] for lines in texts]
    told = {call.route for story in stories for call in story}
    rest = [plain_call(route, api) for route in api.routes if route not in told and not DISRUPTIVE.search(route)]
    return [*stories, rest] if rest else stories


def written_stories() -> Iterator[list[str]]:
    for paragraph in Path(__file__).with_name("stories.txt").read_text("utf-8").split("\n\n"):
        if lines := [line for line in paragraph.splitlines() if not line.startswith("#")]:
            yield lines


def stories_of_holders() -> Iterator[list[str]]:
    """Holds each thing with a lease that Concord creates, with the client's own, and with one that has another key."""
    grant = 'POST /leases {"ttl":"1h"} > lease=id'
    leases = [
        ([], '"ttl":"1h"'),
        ([grant], '"lease":"$lease"'),
        ([grant, 'PUT /kv/$k?lease=$lease {"value":1}'], '"lease":"$lease"'),
    ]
    lock = ["GET /locks/$n", "GET /locks?prefix=$n", 'POST /locks/$n {"owner":"b","ttl":"1h"}']
    election = [
        'PUT /elections/$n {"lease":"$lease","value":2}',
        "GET /elections/$n",
        "GET /elections?prefix=$n",
        "GET /elections/$n/observe",
    ]
    service = ["GET /services/$n", "GET /services?prefix=$n", "GET /services/$n/observe"]
    things = [
        ("POST", "/locks/$n", "", lock),
        ("POST", "/elections/$n", ',"value":1', election),
        ("PUT", "/services/$n/instances/i", ',"value":1', service),
    ]
    for beginning, lease in leases:
        for method, path, value, uses in things:
            yield [
                *beginning,
                f"{method} {path} {{{lease}{value}}} > lease=lease",
                *uses,
                f'POST {path}/keep_alive {{"lease":"$lease"}} > fence=token',
                f"DELETE {path}?lease=$lease&token=$fence",
                "GET /leases/$lease",
            ]


def stories_of_jobs() -> Iterator[list[str]]:
    """Ends a claim in each way."""
    error, later = ',"error":"e"', ',"after":"1h"'
    for end, more in [("complete", ""), ("fail", error), ("snooze", later), ("wait", later), ("give_up", error)]:
        yield [
            'POST /queues/$n/jobs {"value":1,"id":"j"}',
            'POST /queues/$n/workers {"ttl":"1h","backoff":"1h"} > w=worker',
            "POST /queues/$n/workers/$w/claim {} > claim=claim",
            'POST /queues/$n/workers/$w/renew {"claims":["$claim"]}',
            f'POST /queues/$n/workers/$w/{end} {{"claim":"$claim"{more}}}',
            "GET /queues/$n/jobs/j",
            "GET /queues/$n/dead",
            "DELETE /queues/$n/dead/j" if end == "fail" else "POST /queues/$n/dead/j/retry",
            "DELETE /queues/$n/workers/$w",
        ]


def plain_call(route: str, api: Api) -> Call:
    path = re.sub(r"{\w+}", "$t", route.split()[1])
    schema = api.body_schema(route)
    body = api.smallest(schema) if schema else None
    return Call(route, {"path": path.split("/"), "query": {}, "header": {}, "body": body}, marks="~")


def parse(line: str, api: Api, commands: Commands) -> Call:
    unmarked = line.lstrip("~?&")
    words, _, kept = unmarked.partition(" > ")
    call = parse_command(words.split(), commands) if words[0].islower() else parse_request(words.split(), api)
    name, _, field = kept.partition("=")
    return replace(call, marks=line.removesuffix(unmarked), keep=((name, field),) if kept else ())


def parse_command(words: list[str], commands: Commands) -> Call:
    names = [name for length in (3, 2, 1) if (name := " ".join(words[:length])) in commands]
    if not names:
        raise ValueError(f"the old program has no command for `{' '.join(words)}`")
    words = words[len(names[0].split()) :]
    end = words.index("--") if "--" in words else len(words)
    flags: dict[str, str | bool] = {}
    arguments = []
    for word in words[:end]:
        if word.startswith("-"):
            flag, _, value = word.partition("=")
            flags[flag] = value or True
        else:
            arguments.append(word)
    return Call(names[0], {"arguments": arguments, "flags": flags | {"--output": "json"}, "tail": words[end:]})


def parse_request(words: list[str], api: Api) -> Call:
    method, target, *body = words
    path, _, query = f"/api/v1{target}".partition("?")
    routes = [route for route in api.routes if re.fullmatch(re.sub(r"{\w+}", "[^/]+", route), f"{method} {path}")]
    if not routes:
        raise ValueError(f"the old program has no route for `{method} {target}`")
    parts = {
        "path": path.split("/"),
        "query": dict(parse_qsl(query)),
        "header": {},
        "body": json.loads(body[0]) if body else None,
    }
    return Call(min(routes, key=lambda route: route.count("{")), parts)
