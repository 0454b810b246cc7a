//! PEM text (RFC 7468), as lenient as Kafka reads it: a section may stand on one line, and text between sections is skipped.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

/// One section: `CERTIFICATE`, `PRIVATE KEY`.
pub(super) struct Section<'a> {
    pub label: &'a str,
    pub der: Vec<u8>,
}

/// All sections of a text. The error names the section that cannot be read, without its bytes.
pub(super) fn sections(text: &str) -> Result<Vec<Section<'_>>, String> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some((_, begun)) = rest.split_once("-----BEGIN ") {
        let parts = begun.split_once("-----").and_then(|(label, behind)| {
            let end = format!("-----END {label}-----");
            let (body, behind) = behind.split_once(&end)?;
            Some((label, body, behind))
        });
        let number = found.len() + 1;
        let (label, body, behind) =
            parts.ok_or_else(|| format!("PEM section {number} has no end"))?;
        if body.contains("Proc-Type:") {
            return Err(format!(
                "PEM section {number} has OpenSSL's traditional encryption; convert it: openssl pkcs8 -topk8 -in KEY -out NEW"
            ));
        }
        let body: String = body.split_whitespace().collect();
        let der = BASE64_STANDARD
            .decode(body)
            .map_err(|_| format!("PEM section {number} is not base64"))?;
        found.push(Section { label, der });
        rest = behind;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_are_read_on_one_line_and_on_many() {
        let many = "Bag Attributes\n-----BEGIN A B-----\nAQID\r\nBA==\n-----END A B-----\n";
        let one = "-----BEGIN C-----AQ==-----END C-----";
        let text = format!("{many}{one}");
        let found = sections(&text).unwrap();
        let found: Vec<_> = found.iter().map(|s| (s.label, s.der.as_slice())).collect();
        assert_eq!(found, [("A B", &[1u8, 2, 3, 4][..]), ("C", &[1][..])]);
        for wrong in [
            "-----BEGIN A",
            "-----BEGIN A-----AQ==",
            "-----BEGIN A-----?-----END A-----",
        ] {
            assert!(sections(wrong).is_err(), "{wrong}");
        }
        assert!(sections("nothing").unwrap().is_empty());
    }
}
