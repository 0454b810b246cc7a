//! The CSV file of `kafka-consumer-groups --reset-offsets --from-file`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use strandline_client::Key;

use crate::text_input::{line_at, read_text};

/// New offsets by group.
pub type Plan = BTreeMap<String, BTreeMap<Key, i64>>;

pub struct OffsetsFile {
    pub plan: Plan,
    /// The file and the first line of each partition, for errors.
    pub places: BTreeMap<Key, String>,
}

/// Rows without a group belong to `group`. An error names the file and the line.
pub fn read(path: &Path, group: Option<&str>) -> Result<OffsetsFile, String> {
    let parsed = parse(&read_text(path)?, group);
    let mut file = parsed.map_err(|reason| format!("{}: {reason}", path.display()))?;
    for place in file.places.values_mut() {
        *place = format!("{}: {place}", path.display());
    }
    Ok(file)
}

fn parse(text: &str, group: Option<&str>) -> Result<OffsetsFile, String> {
    let mut plan = Plan::new();
    let mut places = BTreeMap::new();
    // Spreadsheets also save with other separators. A row has at least two, and a group's name may have any.
    let first = text
        .split(['\r', '\n'])
        .find(|line| !line.trim().is_empty())
        .unwrap_or_default();
    let delimiter = b",;\t"
        .iter()
        .copied()
        .find(|one| first.bytes().filter(|byte| byte == one).count() >= 2);
    let mut reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter.unwrap_or(b','))
        .from_reader(text.as_bytes());
    let mut counted = 0;
    let mut line = 1;
    for record in reader.records() {
        let record = record.map_err(|error| error.to_string())?;
        let mut fields: Vec<&str> = record.iter().collect();
        while fields.pop_if(|field| field.trim().is_empty()).is_some() {}
        if fields.is_empty() {
            continue;
        }
        // A record's position is the end of the record before it.
        let start = record.position().map_or(0, |at| at.byte() as usize);
        let rest = text.as_bytes().get(start..).unwrap_or_default();
        let start = start
            + rest
                .iter()
                .take_while(|b| matches!(b, b'\r' | b'\n'))
                .count();
        line += line_at(
            text.as_bytes().get(counted..).unwrap_or_default(),
            start - counted,
        ) - 1;
        counted = start;
        let (group, key, offset) =
            row(&fields, group).map_err(|reason| format!("line {line}: {reason}"))?;
        places
            .entry(key.clone())
            .or_insert_with(|| format!("line {line}"));
        plan.entry(group.to_owned())
            .or_default()
            .insert(key, offset);
    }
    if plan.is_empty() {
        return Err("the file has no offsets".into());
    }
    Ok(OffsetsFile { plan, places })
}

fn row<'a>(fields: &[&'a str], group: Option<&'a str>) -> Result<(&'a str, Key, i64), String> {
    // White space may be a part of a group's name, so only the other fields are trimmed.
    let ((&[topic, partition, offset], Some(group)) | (&[group, topic, partition, offset], _)) =
        (fields, group)
    else {
        let expected = "topic,partition,offset (with one --group) or group,topic,partition,offset";
        return Err(format!("{} fields; expected {expected}", fields.len()));
    };
    let [topic, partition, offset] =
        [topic, partition, offset].map(|field| field.trim().trim_matches('"'));
    let partition = partition
        .parse()
        .map_err(|_| format!("the partition {partition:?} is not a number"))?;
    let offset = offset
        .parse()
        .map_err(|_| format!("the offset {offset:?} is not a number"))?;
    Ok((group, (Arc::from(topic), partition), offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_is_read_back_and_an_error_names_its_line() {
        let plan = parse("orders,0,2\norders,1,4,\n\n", Some("g"))
            .unwrap()
            .plan;
        assert_eq!(plan["g"][&(Arc::from("orders"), 1)], 4);
        let plan = parse("g1,orders,0,2\n\"g,2\",orders,0,3\n", None)
            .unwrap()
            .plan;
        assert_eq!(plan["g,2"][&(Arc::from("orders"), 0)], 3);
        for end in ["\n", "\r\n", "\r"] {
            for bad in ["orders,0", "orders,x,1", "t,0,\"1,500\""] {
                let error = parse(&["t,0,1", "", bad].join(end), Some("g"))
                    .err()
                    .unwrap();
                assert!(error.starts_with("line 3: "), "{end:?} {error}");
            }
        }
    }
}
