//! `strandline authority CONFIG`: what clients need of a cluster that makes its own certificates.

use std::path::Path;

use strandline_broker::settings::authorities;

pub fn run(config: &Path, issue: Option<&str>) -> Result<(), String> {
    let properties = super::load_properties(config, &[])?;
    let settings = super::resolve(&properties, config)?;
    let all = authorities(&settings).map_err(|e| e.to_string())?;
    let Some(signs) = all.first() else {
        return Err("strandline.authority.secret is not set: the certificates are files".into());
    };
    match issue {
        None => all
            .iter()
            .for_each(|known| print!("{}", known.certificate())),
        Some(name) => {
            let issued = signs.issue(name, &[]).map_err(|e| e.to_string())?;
            print!("{}", issued.key_store());
        }
    }
    Ok(())
}
