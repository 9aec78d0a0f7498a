// Adapts Sphinx's search: the guide and the reference come first, and above them the sections whose headings match.
const isForUsers = (page) => /^docs\/(guide|reference)\//.test(page);
Scorer.score = ([page, , , , score]) => score + (isForUsers(page) ? 100 : 0);
// An excerpt needs the page's text, which a browser does not let one file read from another.
DOCUMENTATION_OPTIONS.SHOW_SEARCH_SUMMARY = location.protocol !== "file:";
Object.assign(Documentation.TRANSLATIONS, {
  "Search Results": "Pages",
  "Your search did not match any documents. Please make sure that all words are spelled correctly and that you've selected enough categories.":
    "No page has all of these words. Try fewer or other words.",
});

const wordsOf = (text) => text.toLowerCase().replace(/['’]/g, "").split(/\s+/).filter(Boolean);
const setIndex = Search.setIndex;
Search.setIndex = (index) => {
  const words = wordsOf(new URLSearchParams(location.search).get("q") ?? "");
  const matches = Object.entries(index.alltitles)
    .filter(([heading]) => words.length && words.every((word) => wordsOf(heading).some((one) => one.includes(word))))
    .flatMap(([heading, places]) => places.map(([page, anchor]) => ({ heading, page, anchor })))
    .filter(({ page }) => isForUsers(index.docnames[page]));
  const sections = document.getElementById("sections");
  sections.hidden = !matches.length;
  for (const { heading, page, anchor } of matches) {
    const link = sections.lastChild.appendChild(document.createElement("li")).appendChild(document.createElement("a"));
    link.href = `${index.docnames[page]}.html${anchor ? `#${anchor}` : ""}`;
    link.textContent = anchor ? `${index.titles[page].replace(/<[^>]*>/g, "")}: ${heading}` : heading;
  }
  setIndex(index);
};
