//! `borrow()` of a watch channel holds a read lock to the end of the statement. A second read in that
//! statement deadlocks if a writer waits in between.

use quote::ToTokens;
use syn::Expr;
use syn::visit::{self, Visit};

use crate::source::production;

struct HeldBorrows(Vec<String>);

impl Visit<'_> for HeldBorrows {
    fn visit_expr(&mut self, expr: &Expr) {
        let mut parts: Vec<&Expr> = match expr {
            Expr::Tuple(tuple) => tuple.elems.iter().collect(),
            Expr::Array(array) => array.elems.iter().collect(),
            Expr::Struct(literal) => literal.fields.iter().map(|field| &field.expr).collect(),
            Expr::Call(call) => call.args.iter().chain([&*call.func]).collect(),
            Expr::MethodCall(call) => call.args.iter().chain([&*call.receiver]).collect(),
            _ => Vec::new(),
        };
        parts.pop();
        self.0.extend(
            parts
                .into_iter()
                .filter(|part| borrows(part))
                .map(|part| part.to_token_stream().to_string()),
        );
        visit::visit_expr(self, expr);
    }
}

fn borrows(expr: &Expr) -> bool {
    match expr {
        Expr::MethodCall(call) => {
            call.method == "borrow" || call.method == "borrow_and_update" || borrows(&call.receiver)
        }
        Expr::Field(field) => borrows(&field.base),
        Expr::Reference(reference) => borrows(&reference.expr),
        Expr::Unary(unary) => borrows(&unary.expr),
        _ => false,
    }
}

fn held_borrows(file: &syn::File) -> Vec<String> {
    let mut found = HeldBorrows(Vec::new());
    found.visit_file(file);
    found.0
}

#[test]
fn no_borrow_is_held_while_other_expressions_run() {
    let wrong =
        syn::parse_file("fn f() { let a = (x.borrow().n, g()); let b = y.borrow().clone(); }");
    assert_eq!(held_borrows(&wrong.unwrap()), ["x . borrow () . n"]);
    for file in production() {
        assert_eq!(held_borrows(&file.tree), [""; 0], "{}", file.path);
    }
}
