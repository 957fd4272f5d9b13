//! Recognizes a lone `SELECT pg_cancel_backend(constant or parameter)`.

use pg_query::protobuf::SelectStmt;
use pg_query::{Node, NodeEnum};

use crate::parse::action::Action;
use crate::parse::node::{function_name, value};
use crate::parse::statement::Statement;

const FUNCTION: &str = "pg_cancel_backend";

impl Statement {
    /// Whether it does nothing but call the function once.
    pub fn only_cancels(&self) -> bool {
        self.argument_of_cancel().is_some()
    }

    pub(crate) fn argument_of_cancel(&self) -> Option<&Node> {
        if self.action != Action::Query || !self.scan.functions.contains(FUNCTION) {
            return None;
        }
        let NodeEnum::SelectStmt(select) = &self.node else { return None };
        let [only] = &select.target_list[..] else { return None };
        let NodeEnum::FuncCall(call) = value(only)?.node.as_ref()? else { return None };
        let [argument] = &call.args[..] else { return None };

        let bare = SelectStmt { op: select.op, limit_option: select.limit_option, ..SelectStmt::default() };
        let is_lone = self.depth.is_shallow()
            && SelectStmt { target_list: Vec::new(), ..SelectStmt::clone(select) } == bare;
        (is_lone && function_name(call) == FUNCTION).then_some(argument)
    }
}
