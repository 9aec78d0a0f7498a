"""A network's storage terms."""

from random import Random

from consensus.replicas.terms import ORIGINAL_TERMS, StorageTerms


def test_a_lease_runs_from_the_later_of_its_renewal_and_its_start():
    terms = StorageTerms(5, 100, 40)
    assert [terms.lease_end(renewed) for renewed in (0, 40, 41)] == [140, 140, 141]
    assert (ORIGINAL_TERMS.copies, ORIGINAL_TERMS.lease_end(7)) == (3, None)


def test_no_sequence_of_changes_ends_a_lease_early():
    for seed in range(200):
        rng = Random(seed)
        history, epoch, promises = [ORIGINAL_TERMS], 0, {}
        for _ in range(8):
            before = history[-1]
            epoch += rng.randrange(1, 60)
            promises[epoch] = before.lease_end(epoch) or 0
            after = before.with_lease(rng.choice([None, 10, 50, 200]), epoch)
            assert not after.shortens(before, epoch)
            assert not any(after.shortens(skipped, 0) for skipped in history)
            if after.lease_epochs:
                assert all(after.lease_end(renewed) >= end for renewed, end in promises.items())
                assert after == before or after.lease_end(0) >= epoch + after.lease_epochs
            history.append(after)


def test_terms_that_start_too_early_shorten_a_lease():
    running = StorageTerms(5, 100)
    assert running.with_lease(30, 500) == StorageTerms(5, 30, 570)
    assert StorageTerms(5, 30, 569).shortens(running, 500)
    assert StorageTerms(5, 30, 499).shortens(ORIGINAL_TERMS, 500)
