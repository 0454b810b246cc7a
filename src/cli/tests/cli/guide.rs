//! The guide's sections with our own tools on our own brokers: `tests/compat/guide/run ours`, with the binary of this build.

use std::path::Path;

#[test]
fn the_guide_works_with_our_own_tools() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let output = crate::node::unconnected(root.join("tests/compat/guide/run"))
        .arg("ours")
        .env("STRANDLINE", env!("CARGO_BIN_EXE_strandline"))
        .output()
        .expect("bash is there");
    let told = String::from_utf8_lossy(&output.stdout);
    println!("{told}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "see what it says above");
    assert!(told.contains(" passed, 0 failed"));
}

#[test]
fn the_cluster_lines_of_server_properties_replicate_committed_offsets() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../config/server.properties");
    let text = std::fs::read_to_string(file).unwrap();
    let lines = text.lines().map(|line| {
        line.strip_prefix('#')
            .filter(|rest| !rest.starts_with(' '))
            .unwrap_or(line)
    });
    let cluster = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&cluster, lines.collect::<Vec<_>>().join("\n")).unwrap();
    let load = |overrides: &[(String, String)]| {
        strandline_broker::settings::Properties::load(Some(cluster.path()), [], overrides).unwrap()
    };
    let key = "offsets.topic.replication.factor";
    assert_eq!(
        (&*load(&[]).to_map()[key], load(&[]).warnings),
        ("3", Vec::new())
    );
    assert!(load(&[(key.into(), "1".into())]).warnings[0].contains("loses committed offsets"));
}

/// The files in `config/` are ones that a process starts with, but for names that are not here.
#[test]
fn the_configuration_files_are_legal() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../config");
    for name in ["dev", "server", "broker", "controller"] {
        let file = root.join(format!("{name}.properties"));
        let properties = strandline_broker::settings::Properties::load(Some(&file), [], &[]);
        let properties = properties.unwrap_or_else(|e| panic!("{name}: {e}"));
        assert_eq!(properties.warnings, Vec::<String>::new(), "{name}");
        strandline_broker::settings::Settings::resolve(&properties)
            .unwrap_or_else(|e| panic!("{name}: {e}"));
    }
}
