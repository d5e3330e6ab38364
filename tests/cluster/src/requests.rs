//! A well-formed request for any request code.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use skylark_core::wire::codes::Code;
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::request::Request;

/// A body that is valid for every request type, so that only permissions determine the result.
const BODY: &[u8] = br#"{"clientID":"c","consumerDataSet":[{"groupName":"G","subscriptionDataSet":[{"topic":"T"}]}],
    "consumerGroup":"G","mqSet":[{"topic":"T","brokerName":"b","queueId":0}],"groupName":"G",
    "groupConfigList":[{"groupName":"G"}],"topicConfigList":[{"topicName":"T"}],"acks":[{"c":"G","t":"T"}]}"#;

/// Builds a request that has every header field that `code` requires.
pub fn complete_request(code: i32) -> Vec<u8> {
    let mut fields: BTreeMap<String, String> = BTreeMap::new();
    loop {
        let mut header = format!(r#"{{"code":{code},"version":1,"extFields":{{"#);
        for (key, value) in &fields {
            let _ = write!(header, r#""{key}":"{value}","#);
        }
        let header = header.trim_end_matches(',').to_owned() + "}}";
        let mut frame = (4 + header.len() as u32 + BODY.len() as u32).to_be_bytes().to_vec();
        frame.extend((header.len() as u32).to_be_bytes());
        frame.extend(header.bytes());
        frame.extend(BODY);
        let mut frames = Frames::new();
        let mut buf = frame.clone();
        frames.split(&mut buf, MAX_FRAME).expect("a frame");
        let decoded = Request::decode(&frames.get(0, &buf).expect("one"));
        let Some(refusal) = decoded.err().filter(|it| it.code != Code::REQUEST_CODE_NOT_SUPPORTED) else {
            return frame;
        };
        let missing = refusal.remark.split('\'').nth(1).unwrap_or_else(|| panic!("{code}: {refusal:?}")).to_owned();
        let value = match () {
            () if refusal.remark.contains("true or false") => "true",
            () if missing == "topicFilterType" => "SINGLE_TAG",
            () => "1",
        };
        assert_ne!(fields.insert(missing, value.into()).as_deref(), Some(value), "{code}: {refusal:?}");
    }
}
