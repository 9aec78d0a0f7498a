"""DigestTable behaves like a dict."""

from random import Random

from node.backup.storage.digests import DigestTable


def test_a_table_agrees_with_a_dict_and_survives_a_dump() -> None:
    random, table, model = Random(31), DigestTable(), dict[bytes, int]()
    # Few byte values, so that digests share buckets and also occur across the boundaries of entries.
    digests = [bytes(random.choices((0, 0, 0, 0, 1), k=16)) + bytes(16) for _ in range(2000)]
    for _ in range(10_000):
        digest = random.choice(digests)
        if random.random() < 0.4:
            table.discard(digest)
            model.pop(digest, None)
        else:
            model[digest] = random.choice((0, 1, 1 << 24))
            table.put(digest, model[digest])
    for copy in (table, DigestTable(table.dump())):
        assert [copy.get(digest) for digest in digests] == [model.get(digest) for digest in digests]
        assert (len(copy), dict(copy.entries())) == (len(model), {key[:16]: size for key, size in model.items()})
