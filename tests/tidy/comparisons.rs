//! Secrets are compared in constant time. A test cannot measure nanoseconds on a shared machine, so this rule reads the source.

use quote::ToTokens;
use syn::visit::{self, Visit};
use syn::{BinOp, ExprBinary, ItemMod};

use crate::source::{is_test, production};

/// Files that check what a peer has sent against a secret.
const CHECKERS: [&str; 3] = [
    "src/security/src/sasl/",
    "src/security/src/delegation.rs",
    "src/api/src/delegation_tokens.rs",
];
/// The names that secrets have there.
const SECRETS: [&str; 9] = [
    "password",
    "expose",
    "proof",
    "hmac",
    "_key",
    "signature",
    "known",
    "given",
    "implied",
];

struct Comparisons(Vec<String>);

impl Visit<'_> for Comparisons {
    fn visit_item_mod(&mut self, module: &ItemMod) {
        if !is_test(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_expr_binary(&mut self, binary: &ExprBinary) {
        let text = binary.to_token_stream().to_string();
        let is_secret = SECRETS.iter().any(|name| text.contains(name)) && !text.ends_with("len ()");
        if is_secret && matches!(binary.op, BinOp::Eq(_) | BinOp::Ne(_)) {
            self.0.push(text);
        }
        visit::visit_expr_binary(self, binary);
    }
}

fn comparisons(file: &syn::File) -> Vec<String> {
    let mut found = Comparisons(Vec::new());
    found.visit_file(file);
    found.0
}

#[test]
fn cve_2021_38153_no_secret_is_compared_by_an_operator() {
    let wrong = syn::parse_file("fn f() { password == a && proof.len() == b.len(); }");
    assert_eq!(comparisons(&wrong.unwrap()), ["password == a"]);
    let files = production();
    for place in CHECKERS {
        let there: Vec<_> = files.iter().filter(|f| f.path.starts_with(place)).collect();
        assert!(!there.is_empty(), "{place} has moved");
        for file in there {
            assert_eq!(comparisons(&file.tree), [""; 0], "{}", file.path);
        }
    }
}
