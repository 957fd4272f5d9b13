//! Checks the shell commands and links in the documentation.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

#[cfg(test)]
fn checkout() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..")
}

#[test]
fn the_quickstart_is_valid_bash() {
    let text = std::fs::read_to_string(checkout().join("docs/quickstart.md")).unwrap();
    let blocks: Vec<&str> =
        text.split("\n```sh\n").skip(1).map(|rest| rest.split("\n```").next().unwrap()).collect();
    assert!(blocks.len() > 10, "only {} blocks", blocks.len());
    for block in blocks {
        let checked = Command::new("bash").args(["-n", "-c", block]).output().unwrap();
        assert!(checked.status.success(), "{}\n{block}", String::from_utf8_lossy(&checked.stderr));
    }
}

/// The anchor of a heading, as GitHub makes it.
#[cfg(test)]
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = kept.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[cfg(test)]
fn is_valid(page: &Path, link: &str) -> bool {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.parent().unwrap_or(page).join(file) };
    if wanted.is_empty() {
        return target.exists();
    }
    let text = std::fs::read_to_string(target).unwrap_or_default();
    text.contains(&format!("<a id=\"{wanted}\">"))
        || text.lines().any(|line| line.starts_with('#') && anchor(line) == wanted)
}

/// The Markdown files in a folder of the repository, and below it.
#[cfg(test)]
fn pages(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = entries.flat_map(|path| if path.is_dir() { pages(&path) } else { vec![path] });
    files.filter(|file| file.extension().is_some_and(|kind| kind == "md")).collect()
}

#[test]
fn all_links_are_valid() {
    let others =
        ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "e2e/README.md"];
    let folders =
        ["docs", "examples", "operator"].into_iter().flat_map(|folder| pages(&checkout().join(folder)));
    let mut broken = Vec::new();
    for page in folders.chain(others.map(|page| checkout().join(page))) {
        let text = std::fs::read_to_string(&page).unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let links = links.filter(|link| !link.starts_with("http") && !is_valid(&page, link));
        broken.extend(links.map(|link| format!("{}: {link}", page.display())));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// The site has only the pages that are listed there.
#[test]
fn the_table_of_contents_lists_every_page() {
    let docs = checkout().join("docs");
    let contents = std::fs::read_to_string(docs.join("SUMMARY.md")).unwrap();
    for page in pages(&docs).iter().filter(|page| !page.ends_with("SUMMARY.md")) {
        let page = page.strip_prefix(&docs).unwrap();
        let link = format!("({})", page.display());
        assert!(contents.contains(&link), "docs/SUMMARY.md lacks {link}");
    }
}
