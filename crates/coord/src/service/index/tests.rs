use super::*;

#[test]
fn query_nodes_get_whole_paths_and_the_parameters_of_the_fields_type() {
    let pair = |key: &str, value: &str| pb::KeyValue {
        key: key.into(),
        value: value.into(),
    };
    let row = |index_id, type_params| IndexRow {
        index: Some(pb::CreateIndex {
            index_id,
            type_params,
            ..Default::default()
        }),
        ..Default::default()
    };
    let rows = [
        row(7, vec![pair("dim", "16")]),
        row(8, vec![pair("max_length", "64"), pair("index_type", "")]),
    ];
    let mut info = IndexFilePathInfo {
        index_id: 8,
        index_params: to_pairs(vec![pair("index_type", "Trie")]),
        index_file_paths: vec!["index_files/9/1/2/3/trie".into()],
        ..Default::default()
    };
    for_milvus(&State::default(), &mut info, &rows, "/data/");
    assert_eq!(info.index_file_paths, ["/data/index_files/9/1/2/3/trie"]);
    let told = info.index_params.iter();
    let told: Vec<(&str, &str)> = told.map(|pair| (&*pair.key, &*pair.value)).collect();
    assert_eq!(told, [("index_type", "Trie"), ("max_length", "64")]);
}
