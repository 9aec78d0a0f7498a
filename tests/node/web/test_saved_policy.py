"""The file in which the web UI saves a policy."""

from collections import defaultdict

import pytest

from node.exits import UsageError
from node.home.data_directory import Home
from node.sharing.policies.policy_file import read_policy
from node.web.pages.policies import save_policy


def test_a_truncated_policy_is_refused_wherever_it_ends(tmp_path):
    home = Home(tmp_path)
    save_policy(home, defaultdict(str, {"name": "strict", "may mouse": "on", "deny": "secret*"}))
    (file,) = home.policies.iterdir()
    assert read_policy(str(file)).rights == ("mouse",)
    content = file.read_bytes().rstrip()
    for length in range(len(content)):
        file.write_bytes(content[:length])
        with pytest.raises(UsageError):
            read_policy(str(file))
