//! The log renames through the platform crate, whose portable flush must not miss a renamed file.

use quote::ToTokens;

use crate::source::{is_test, production};

#[test]
fn the_log_renames_through_the_platform_crate() {
    let mut through_the_platform = 0;
    for file in production().iter().filter(|file| file.package == "log") {
        for item in &file.tree.items {
            if matches!(item, syn::Item::Mod(module) if is_test(&module.attrs)) {
                continue;
            }
            let code = item.to_token_stream().to_string();
            assert!(!code.contains("fs :: rename"), "{}", file.path);
            through_the_platform += code.matches("strandline_platform :: rename").count();
        }
    }
    assert!(through_the_platform > 0);
}
