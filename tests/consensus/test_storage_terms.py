"""A network's storage terms."""

from consensus.replicas.terms import ORIGINAL_TERMS, StorageTerms


def test_a_lease_runs_from_the_later_of_its_renewal_and_its_start():
    terms = StorageTerms(5, 100, 40)
    assert [terms.lease_end(renewed) for renewed in (0, 40, 41)] == [140, 140, 141]
    assert (ORIGINAL_TERMS.copies, ORIGINAL_TERMS.lease_end(7)) == (3, None)
