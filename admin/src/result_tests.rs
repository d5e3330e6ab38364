//! Checks that the npm package declares the results as the operations produce them.

use skylark_core::wire::body::lite::{LiteLag, LiteTopicPage};

use crate::diagnosis::GroupDiagnosis;
use crate::json::Json;
use crate::json::typescript::Declarations;
use crate::operator::{
    DeadLetterCount, DeferredMessage, GroupPlan, GroupState, MessageStorage, Outcome, QueueReset, TopicDescription,
    TopicPlan, User,
};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../wasm/npm/src/operator/results.ts");
const UPDATE: &str = "UPDATE=1 cargo test -p skylark-admin typescript";
const IMPORTS: &str = r#"import type { QueueRef } from "../types.js";
import type { Action, MessagePosition, PartialResult, SettingsChange } from "./types.js";
"#;

#[test]
fn typescript_declarations_are_current() {
    let mut declarations = Declarations::default();
    for declare in [
        TopicDescription::typescript,
        TopicPlan::typescript,
        LiteTopicPage::typescript,
        LiteLag::typescript,
        GroupState::typescript,
        GroupPlan::typescript,
        GroupDiagnosis::typescript,
        DeferredMessage::typescript,
        Outcome::typescript,
        DeadLetterCount::typescript,
        MessageStorage::typescript,
        <&[QueueReset]>::typescript,
        <(User, Vec<String>)>::typescript,
    ] {
        declare(&mut declarations);
    }
    let header = format!("// Generated from the `json_types!` in admin/src. To update it, run:\n// {UPDATE}\n");
    let expected = format!("{header}\n{IMPORTS}{}", declarations.into_text());
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(PATH, &expected).expect("write the declarations");
    }
    assert!(std::fs::read_to_string(PATH).is_ok_and(|text| text == expected), "{PATH} is out of date; run: {UPDATE}");
}
