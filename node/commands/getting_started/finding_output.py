"""How `doctor` and `doctor --online` print a finding."""

from node.alerts.advice import advice_for, released_code
from node.alerts.findings import Finding
from node.manual.sections import section_of_finding
from node.text.console import Console


def print_finding(console: Console, check: str, finding: Finding, details: str) -> None:
    """Print what a finding means and what to do, and below that the details of this case."""
    advice = advice_for(finding.code)
    console.say(f"  {'FAIL' if finding.stops else 'warn'}  {check}: {advice.sentence} {advice.remedy}")
    console.say(f"        Details: {details}")
    console.say(f"        Manual: lucid-node open --manual {finding.code}")


def finding_to_json(check: str, finding: Finding) -> dict[str, object]:
    """Return a finding's entry in the result of `--json`."""
    advice = advice_for(finding.code)
    return {
        "check": check,
        "code": released_code(finding.code),
        "stops": finding.stops,
        "mend": finding.message,
        "sentence": advice.sentence,
        "remedy": advice.remedy,
        "page": advice.page,
        "manual": section_of_finding(finding.code),
        "at_risk": advice.at_risk,
        "destination": finding.destination,
    }
