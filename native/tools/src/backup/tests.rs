//! Tests the format of backup files.

use super::*;

/// The users, the store and the warnings of each broker.
type Content = Vec<(Vec<u8>, Vec<u8>, String)>;

fn manifest() -> Manifest {
    let brokers = [("a", true), ("b", false)].map(|(name, is_raft)| BrokerInfo { name: name.into(), is_raft });
    Manifest { started_at: 7, brokers: brokers.into() }
}

fn sample() -> Vec<u8> {
    let mut writer = BackupWriter::new(Vec::new(), &manifest()).expect("writes to memory");
    for (kind, payload) in [
        (Kind::Users, "u"),
        (Kind::Store, "one"),
        (Kind::Store, ""),
        (Kind::Store, "two"),
        (Kind::End, ""),
        (Kind::Users, ""),
        (Kind::Store, "x"),
        (Kind::End, "w"),
    ] {
        writer.write(kind, payload.as_bytes()).expect("writes to memory");
    }
    writer.finish().expect("writes to memory")
}

fn read(file: &[u8]) -> io::Result<(Manifest, Content)> {
    let (mut reader, manifest) = BackupReader::new(file)?;
    let mut content = Content::new();
    for _ in &manifest.brokers {
        let users = reader.next_broker()?;
        let mut store = Vec::new();
        reader.read_to_end(&mut store)?;
        content.push((users, store, reader.warnings.clone().expect("the store has ended")));
    }
    Ok((manifest, content))
}

fn expected() -> (Manifest, Content) {
    (manifest(), vec![(b"u".into(), b"onetwo".into(), String::new()), (Vec::new(), b"x".into(), "w".into())])
}

#[test]
fn file_has_the_documented_layout() {
    let mut content = Vec::new();
    FrameDecoder::new(&sample()[..]).read_to_end(&mut content).expect("an LZ4 frame");
    let golden = concat!(
        "SKYBACKUP\0\0\0\x01",
        "\x01\0\0\0\x52",
        r#"{"startedAt":7,"brokers":[{"name":"a","isRaft":true},{"name":"b","isRaft":false}]}"#,
        "\x02\0\0\0\x01u\x03\0\0\0\x03one\x03\0\0\0\0\x03\0\0\0\x03two\x04\0\0\0\0",
        "\x02\0\0\0\0\x03\0\0\0\x01x\x04\0\0\0\x01w",
    );
    assert_eq!(String::from_utf8_lossy(&content), golden);
    assert_eq!(read(&sample()).expect("a valid file"), expected());
}

#[test]
fn truncated_or_corrupt_file_never_yields_other_content() {
    let file = sample();
    // The last four bytes are the frame's end mark, which follows all content.
    for len in 0..file.len() - 4 {
        assert!(read(&file[..len]).is_err(), "{len} bytes");
    }
    for bit in 0..8 * (file.len() - 4) {
        let mut flipped = file.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(read(&flipped).is_err(), "bit {bit}");
    }
}

#[test]
fn errors_name_the_cause() {
    let compress = |content: &[u8]| {
        let mut encoder = FrameEncoder::new(Vec::new());
        encoder.write_all(content).expect("writes to memory");
        encoder.finish().expect("writes to memory")
    };
    let error = |file: &[u8]| read(file).expect_err("an invalid file").to_string();
    assert!(error(b"SKYSTORE and more bytes").contains("use `skylark store import`"));
    assert!(error(&compress(b"SKYBACKUP\0\0\0\x02")).contains("newer Skylark version"));
    assert!(error(&compress(b"SKYBACKUP\0\0\0\x01\x01\0\0\0\x09{")).contains("is incomplete"));
    assert!(error(&compress(b"SKYBACKUP\0\0\0\x01\x01\xff\xff\xff\xff")).contains("is corrupt"));
}

#[test]
fn users_open_only_with_their_secret() {
    let secret = Secret::new("inner");
    let sealed = seal_users(&secret, b"password".into());
    assert!(!sealed.windows(8).any(|window| window == b"password"));
    assert_eq!(open_users(&secret, &sealed), Some(b"password".into()));
    assert_eq!(open_users(&Secret::new("other"), &sealed), None);
    assert_eq!(seal::open(Some(&secret), &sealed), None, "the key of the catalog differs");
}
