"""The policy form reads values as a policy file does."""

from pathlib import Path

from node.sharing.policies.policy_file import read_policy
from tests.node.web.clients import served, signed_in


async def test_the_form_keeps_line_breaks_refuses_ambiguity_and_shows_warnings(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        form = {"csrf": await signed_in(client, accounts), "name": "office"}
        refused = await client.post("/policies", data=form | {"deny": "*.exe *.bat"})
        assert (refused.status_code, "one pattern or several" in refused.text) == (400, True)
        saved = await client.post("/policies", data=form | {"deny": ".exe\r\n.bat", "cover": "xterm\r\nmy bank"})
        assert saved.status_code == 303
        policy = read_policy(str(tmp_path / "policies" / "office.policy"))
        assert (policy.no_files, policy.covered) == (("*.bat", "*.exe"), ("my bank", "xterm"))
        assert "is read as one pattern" in (await client.get("/policies")).text
