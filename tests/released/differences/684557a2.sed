# Internal names that have changed since release 0.7.0 (tests/released/earlier_tests.py).

s/\.mend\b/.message/g
s/^(from node.overlay.replicas.custody import )HOUR_MS, /from consensus.time_units import HOUR_MS\n\1/
s/^from node.web.session_pages.chosen import CHOSEN_MAX$/CHOSEN_MAX = 24/
s/\$\('rules'\)(.innerText.includes\('goes to the archive)/$('archives')\1/

# A desktop for RDP has its own /tmp, where these tests exchange files with it. They now use its home directory.
s/(program\(owner, "share", "--rdp", "--allow", "keyboard")\)/\1, HOME=str(folder))/
s/(program\(owner.home.path, "share", "--rdp", "--allow", "keyboard")\)/\1, "--files", str(Path.cwd()), HOME=name)/
