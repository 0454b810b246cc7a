//! The size of a file beside that of its plain segment, for generated streams.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::varint::put_signed;

const SEGMENT_BYTES: usize = 2 << 20;
/// The default `batch.size` of Java's producer, which counts compressed bytes.
const FULL_BATCH_BYTES: usize = 16 << 10;
const PAGES: [&str; 6] = ["/", "/cart", "/search", "/checkout", "/account", "/help"];
const COUNTRIES: [&str; 5] = ["DE", "US", "BR", "JP", "IN"];

fn pick<'a>(random: &mut SmallRng, choices: &[&'a str]) -> &'a str {
    choices[random.random_range(0..choices.len())]
}

fn json(random: &mut SmallRng, time_ms: i64) -> Vec<u8> {
    format!(
        r#"{{"event":"page_view","time":{time_ms},"user_id":{},"page":"{}","country":"{}","duration_ms":{},"device":{{"os":"{}","app_version":"4.{}.0"}}}}"#,
        random.random_range(0..100_000),
        pick(random, &PAGES),
        pick(random, &COUNTRIES),
        random.random_range(0..5000),
        pick(random, &["android", "ios", "windows"]),
        random.random_range(0..4),
    )
    .into_bytes()
}

fn avro(random: &mut SmallRng, time_ms: i64) -> Vec<u8> {
    let mut value = vec![0, 0, 0, 0, 7];
    for number in [
        time_ms,
        random.random_range(0..100_000),
        random.random_range(0..5000),
    ] {
        put_signed(&mut value, number);
    }
    let product = format!("product-{:04}", random.random_range(0..500));
    let state = pick(random, &["ORDER_CREATED", "ORDER_PAID", "ORDER_SHIPPED"]);
    let warehouse = pick(random, &["warehouse-frankfurt", "warehouse-virginia"]);
    for text in [&product, state, warehouse, pick(random, &COUNTRIES)] {
        put_signed(&mut value, text.len() as i64);
        value.extend(text.as_bytes());
    }
    value
}

fn log_line(random: &mut SmallRng, time_ms: i64) -> Vec<u8> {
    format!(
        r#"10.0.{}.{} - - [{}] "GET {} HTTP/1.1" {} {} "-" "Mozilla/5.0 ({}) Gecko/20100101""#,
        random.random_range(0..8),
        random.random_range(0..250),
        time_ms / 1000,
        pick(random, &PAGES),
        pick(random, &["200", "200", "200", "304", "404"]),
        random.random_range(200..20_000),
        pick(
            random,
            &["X11; Linux x86_64", "Windows NT 10.0", "Macintosh"]
        ),
    )
    .into_bytes()
}

type Stream = fn(&mut SmallRng, i64) -> Vec<u8>;

/// The stored bytes for each byte of the plain segment.
fn share(stream: Stream, codec: Compression, max_records: usize) -> f64 {
    let mut random = SmallRng::seed_from_u64(1);
    let mut segment = Vec::new();
    let mut time_ms = 1_800_000_000_000;
    let mut offset = 0;
    let mut count = 2;
    while segment.len() < SEGMENT_BYTES {
        let records = Vec::from_iter((0..count).map(|_| {
            time_ms += random.random_range(0..3);
            let key = format!("user-{}", random.random_range(0..100_000));
            record(
                time_ms,
                Some(key.as_bytes()),
                Some(&stream(&mut random, time_ms)),
            )
        }));
        let mut batch = batch(codec, offset, &records);
        patch(&mut batch, 43, &7_i64.to_be_bytes());
        patch(&mut batch, 53, &(offset as i32).to_be_bytes());
        offset += count as i64;
        count = (count * FULL_BATCH_BYTES / batch.len()).clamp(1, max_records);
        segment.extend(batch);
    }
    let (file, summary) = encode(&segment, RowRules::default());
    assert_eq!(summary.facts.rows, offset as u64);
    assert_eq!(contents(&decode(&file).unwrap().0), contents(&segment));
    file.len() as f64 / segment.len() as f64
}

#[test]
fn json_avro_and_log_lines_shrink() {
    let streams: [(&str, Stream); 3] = [("JSON", json), ("Avro", avro), ("log", log_line)];
    let mut misses = Vec::new();
    for (name, stream) in streams {
        for (codec, limit) in [(Compression::None, 0.4), (Compression::Lz4, 0.7)] {
            for max_records in [2, usize::MAX] {
                let share = share(stream, codec, max_records);
                let line = format!("{name}, {codec:?}, {max_records} records: {share:.3}");
                println!("{line}");
                misses.extend((share > limit).then_some(line));
            }
        }
    }
    assert!(misses.is_empty(), "{misses:?}");
}

#[test]
fn random_values_grow_by_at_most_two_percent() {
    let streams: [Stream; 2] = [
        |random, _| (0..100).map(|_| random.random()).collect(),
        |random, _| (0..10_000).map(|_| random.random()).collect(),
    ];
    for stream in streams {
        for codec in [Compression::None, Compression::Lz4, Compression::Zstd] {
            let share = share(stream, codec, usize::MAX);
            println!("random, {codec:?}: {share:.3}");
            assert!(share <= 1.02, "{codec:?}: {share}");
        }
    }
}
