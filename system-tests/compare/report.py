"""Prints the results of a comparison."""

from __future__ import annotations

from accepted import LIST, Accepted
from answers import Difference, Kind
from help_pages import Commands
from results import Finding, Results


def print_findings(results: Results, accepted: list[Accepted]) -> int:
    """Returns the number of the findings that fail the comparison."""
    intended = [finding for finding in results.findings if any(entry.covers(finding) for entry in accepted)]
    others = [finding for finding in results.findings if finding not in intended]
    for kind in Kind:
        print_section(kind.value, [finding for finding in others if finding.difference.kind is kind], results)
    print_section("Accepted", intended, results)
    for entry in accepted:
        if not any(entry.covers(finding) for finding in intended):
            print(f"\nThis entry of {LIST.name} covered nothing: {entry}")
    return sum(finding.difference.kind is not Kind.ADDITION for finding in others)


def print_section(title: str, findings: list[Finding], results: Results) -> None:
    """Prints a difference once for all its routes, with the shortest way to repeat it."""
    groups: dict[tuple[str, Difference], list[Finding]] = {}
    for finding in sorted(findings, key=lambda finding: (finding.difference[1:], finding.varied, finding.route)):
        groups.setdefault((finding.varied, finding.difference), []).append(finding)
    print(f"\n== {title}: {len(groups)}")
    for (varied, difference), group in groups.items():
        routes = ", ".join(finding.route for finding in group)
        print(f"\n{routes} with {varied}" if varied else f"\n{routes}")
        print(f"  {difference.field}: {difference.old} -> {difference.new}")
        for line in min((results.findings[finding] for finding in group), key=lambda lines: sum(map(len, lines))):
            print(f"    {line}")


def print_coverage(results: Results, routes: list[str], commands: Commands) -> None:
    """Says what the comparison has not shown, and how much it has tried."""
    succeeded = [route for route, is_ok in results.calls if is_ok]
    leaves = [name for name in commands if name and not any(other.startswith(f"{name} ") for other in commands)]
    untried = sorted({*routes, *leaves} - {*succeeded})
    unsteady = sorted({f"{finding.route} ({finding.difference.field})" for finding in results.unsteady})
    print("\nNever succeeded, or not called:", ", ".join(untried) or "nothing")
    print("Differed only once:", ", ".join(unsteady) or "nothing")
    print(
        f"{len(results.calls)} calls, of which {len(succeeded)} succeeded with the old program; "
        f"{len(commands)} pages of help; {len(results.metrics[0])} metrics"
    )
