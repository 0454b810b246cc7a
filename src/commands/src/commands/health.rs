//! `strandline health`

use crate::http_get::Pages;

pub async fn run(pages: &Pages) -> Result<(), String> {
    let others = pages.addresses().skip(1);
    for address in [pages.first_address()].into_iter().chain(others) {
        let (status, body) = pages.get(address, "/readyz").await?;
        let parsed: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        if status != 200 {
            let other = || format!("{address} responded with {status}: {body}");
            return Err(parsed["reason"].as_str().map_or_else(other, str::to_owned));
        }
        let warnings = parsed["warnings"].as_array().into_iter().flatten();
        for warning in warnings.filter_map(serde_json::Value::as_str) {
            eprintln!("warning: {address}: {warning}");
        }
    }
    println!("ready");
    Ok(())
}
