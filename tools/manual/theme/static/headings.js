// Lists the sections whose headings contain every word of the query. Sphinx lists whole pages, which are long here.
const setIndex = Search.setIndex;
Search.setIndex = (index) => {
  const words = (new URLSearchParams(location.search).get("q") ?? "").toLowerCase().split(/\s+/).filter(Boolean);
  const matches = Object.entries(index.alltitles)
    .filter(([heading]) => words.length && words.every((word) => heading.toLowerCase().includes(word)))
    .flatMap(([heading, places]) => places.map(([page, anchor]) => ({ heading, page, anchor })));
  const isForUsers = ({ page }) => /^docs\/(guide|reference)\//.test(index.docnames[page]);
  const list = document.getElementById("sections");
  for (const { heading, page, anchor } of matches.filter(isForUsers)) {
    const link = list.appendChild(document.createElement("li")).appendChild(document.createElement("a"));
    link.href = `${index.docnames[page]}.html${anchor ? `#${anchor}` : ""}`;
    link.textContent = anchor ? `${index.titles[page].replace(/<[^>]*>/g, "")}: ${heading}` : heading;
  }
  setIndex(index);
};
