# Internal names that have changed since release 0.7.0 (tests/released/earlier_tests.py).

s/\.mend\b/.message/g
s/^(from node.overlay.replicas.custody import )HOUR_MS, /from consensus.time_units import HOUR_MS\n\1/
s/^from node.web.session_pages.chosen import CHOSEN_MAX$/CHOSEN_MAX = 24/
s/(checkpoint.configure_mock\(roster=None, key_of=\{\})\)/\1, rules=3)/
s/\$\('rules'\)(.innerText.includes\('goes to the archive)/$('archives')\1/

# A desktop for RDP has its own /tmp, where these tests exchange files with it. They now use its home directory.
s/(program\(owner, "share", "--rdp", "--allow", "keyboard")\)/\1, HOME=str(folder))/
s/(program\(owner.home.path, "share", "--rdp", "--allow", "keyboard")\)/\1, "--files", str(Path.cwd()), HOME=name)/

# The web UI acts on more than 24 sessions instead of refusing them. Its ZIP of several sessions has the same files
# under the same names, followed by two new ones: their checksums and an index.
/^        assert \(await owner.get\(f"\/sessions\/\{too_many\}\/delete"\)\).status_code == 400$/s/400/200/
/zipfile.ZipFile\(BytesIO\(\(await owner.post\(f"\{both\}\/export"/,/\[b"ftyp"\] \* 2\)$/s/namelist\(\)/namelist()[:-2]/g

# Some builds of Python have no os.memfd_create, which the fake desktop calls.
s/\bos\.memfd_create\(/__import__("pipeline.linux_calls").linux_calls.memfd_create(/
