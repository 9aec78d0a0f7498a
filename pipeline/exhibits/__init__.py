"""Exhibits: a proof with the ordinary video, the trail and the page of facts that follow from it.

`verify` derives these files again and compares them, so no byte that this package produces may change, not even the
wording. A change is a new version of the format. Source: docs/internals/formats/excerpts.md, "Exhibit".
"""
