"""A guest's LibreOffice beside the owner's. The build with windows conflicts with the one that other tests install."""

import pytest

from tests.node.virtual_desktops.profiles import check_beside_the_owner


@pytest.mark.parametrize("is_isolated", [False, True])
def test_writer_opens_on_the_guests_desktop_and_leaves_the_owners_profile(is_isolated):
    check_beside_the_owner("libreoffice --norestore {}.txt", ".lock", is_isolated)
