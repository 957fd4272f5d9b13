//! Shows how far long work is.

use serde_json::Value;

use crate::kubectl::list;

const BAR_WIDTH: u64 = 20;

/// The entries of `status.progress`, each with its amounts as text in the field `progress`.
pub(crate) fn rows(status: &Value) -> Vec<Value> {
    let mut rows = list(&status["progress"]).to_vec();
    for row in &mut rows {
        if let Some(bytes) = row["bytes"].as_u64() {
            row["progress"] = amounts(bytes, row["totalBytes"].as_u64()).into();
        }
    }
    rows
}

fn amounts(bytes: u64, total: Option<u64>) -> String {
    let Some(total) = total.filter(|total| *total > 0) else { return size(bytes) };
    let percent = bytes.min(total).saturating_mul(100) / total;
    let bar: String =
        (0..BAR_WIDTH).map(|at| if at < percent * BAR_WIDTH / 100 { '#' } else { '.' }).collect();
    format!("[{bar}] {percent} %, {} of about {}", size(bytes), size(total))
}

fn size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().iec().to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_work_with_a_total_has_a_bar() {
        let shown = |work: Value| rows(&json!({"progress": [work]}))[0]["progress"].clone();
        let quarter = json!({"bytes": 384 << 20, "totalBytes": 1536 << 20});
        assert_eq!(shown(quarter), "[#####...............] 25 %, 384.0 MiB of about 1.5 GiB");
        assert_eq!(shown(json!({"bytes": 512})), "512 B");
        assert_eq!(shown(json!({"bytes": 0, "totalBytes": 0})), "0 B");
        assert_eq!(shown(json!({"task": "Copy"})), Value::Null);
    }
}
