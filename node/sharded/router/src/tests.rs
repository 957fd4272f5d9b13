//! Imports point down. The order of the layers is that of the tables in the introductions.

use std::fs::{read_dir, read_to_string};
use std::path::{Path, PathBuf};

fn sources(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    read_dir(path).unwrap().flat_map(|entry| sources(&entry.unwrap().path())).collect()
}

#[test]
fn a_layer_imports_only_those_below_it() {
    for (introduction, parent) in [("src/lib.rs", "crate::"), ("src/session/execute/mod.rs", "execute::")] {
        let introduction = Path::new(env!("CARGO_MANIFEST_DIR")).join(introduction);
        let text = read_to_string(&introduction).unwrap();
        let layers: Vec<_> =
            text.lines().filter_map(|line| line.strip_prefix("//! | `")?.split('`').next()).collect();
        assert!(layers.len() > 1, "{} has no table of layers", introduction.display());

        for (at, layer) in layers.iter().enumerate() {
            let folder = introduction.with_file_name(layer);
            for file in sources(&folder) {
                let code = read_to_string(&file).unwrap();
                let depth = file.strip_prefix(&folder).unwrap().iter().count()
                    + usize::from(!file.ends_with("mod.rs"));
                let code = code.replace(&"super::".repeat(depth), parent);
                for higher in &layers[..at] {
                    assert!(!code.contains(&format!("{parent}{higher}")), "{} uses {higher}", file.display());
                }
            }
        }
    }
}
