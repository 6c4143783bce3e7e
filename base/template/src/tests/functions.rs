use std::collections::BTreeMap;

use super::*;

#[test]
fn strings() {
    expect(&[
        ("{{ toUpper \"aé\" }}{{ toLower \"AÉ\" }}{{ toTitle \"foo bar's o_o\" }}", "AÉaéFoo Bar's O_o"),
        (
            "{{ trimSpace \" a \" }}{{ trim \"!?\" \"!a?!\" }}{{ trimPrefix \"a\" \"aab\" }}{{ trimSuffix \"b\" \"abb\" }}",
            "aaabab",
        ),
        ("{{ \"a.b.c\" | replaceAll \".\" \"-\" }}", "a-b-c"),
        (
            "{{ \"foo123\" | regexMatch \"o[0-9]+$\" }} {{ \"foo bar\" | regexReplaceAll \"(\\\\w+) (\\\\w+)\" \"$2-${1}x\" }}",
            "true bar-foox",
        ),
        ("{{ \"a ${b} é\" | regexReplaceAll `\\${(\\w+)}` \"<$1>\" }}", "a <b> é"),
        ("{{ \" a,b,c \" | split \",\" }} {{ \"a1b\" | split \"\" }}", "[a b c] [a 1 b]"),
        ("{{ \"a:1,b:2,c\" | splitToMap \",\" \":\" }}", "map[a:1 b:2]"),
        ("{{ split \",\" \"a,b\" | join \"+\" }}", "a+b"),
        ("{{ \"a\\n\\nb\\n\" | indent 2 }}", "  a\n\n  b\n"),
    ]);
    expect_errors(&[
        ("{{ regexMatch \"(\" \"a\" }}", "\"(\" is not a regular expression: unclosed group"),
        ("{{ split \",\" \"a\" | join 1 }}", "join: expected a string, got int"),
        ("{{ indent -1 \"a\" }}", "indentation is negative"),
    ]);
}

#[test]
fn lists_and_maps() {
    expect(&[
        (
            "{{ $l := split \",\" \"a,b\" }}{{ in $l \"a\" }}{{ $l | contains \"c\" }}{{ in \"abc\" \"b\" }}",
            "truefalsetrue",
        ),
        (
            "{{ $l := split \",\" \"a,b\" }}{{ $s := split \",\" \"b,c\" }}{{ containsAll $s $l }} {{ containsAny $s $l }} {{ containsNone $s $l }} {{ containsNotAll $s $l }}",
            "false true false true",
        ),
        ("{{ explodeMap (parseJSON `{\"a/b\": 1, \"a/c/d\": 2, \"e\": 3}`) }}", "map[a:map[b:1 c:map[d:2]] e:3]"),
        ("{{ explode (parseJSON `[{\"Key\": \"a/b\", \"Value\": \"x\"}]`) }}", "map[a:map[b:x]]"),
        (
            "{{ byKey (parseJSON `[{\"Key\": \"top/a/b\", \"Value\": \"x\"}, {\"Key\": \"none\", \"Value\": \"y\"}]`) }}",
            "map[top:map[a/b:map[Key:a/b Value:x]]]",
        ),
        (
            "{{ range $tag, $s := byTag (parseJSON `[{\"Tags\": [\"x\", \"y\"], \"n\": 1}, {\"Tags\": [\"x\"], \"n\": 2}]`) }}{{ $tag }}{{ range $s }}{{ .n }}{{ end }};{{ end }}",
            "x12;y1;",
        ),
        (
            "{{ $a := parseJSON `{\"a\": 1, \"m\": {\"x\": 1}, \"e\": \"\"}` }}{{ $b := parseJSON `{\"a\": 2, \"m\": {\"y\": 2}, \"e\": 5, \"n\": 6}` }}{{ mergeMap $a $b }} {{ mergeMapWithOverride $a $b }} {{ merge $a $b }}",
            "map[a:1 e:5 m:map[x:1 y:2] n:6] map[a:2 e:5 m:map[x:1 y:2] n:6] map[a:1 e:5 m:map[x:1 y:2] n:6]",
        ),
    ]);
    expect_errors(&[
        ("{{ explodeMap (parseJSON `{\"a\": 1, \"a/b\": 2}`) }}", "\"a/b\" is below a key that has a value"),
        ("{{ in 5 5 }}", "expected a list, got int"),
    ]);
}

#[test]
fn numbers() {
    expect(&[
        (
            "{{ add 1 2 }} {{ 5 | subtract 3 }} {{ multiply 2 3 }} {{ divide 2 7 }} {{ modulo 3 7 }} {{ minimum 2 1 }} {{ maximum 2 1 }}",
            "3 2 6 3 1 1 2",
        ),
        ("{{ add 1 2.5 }} {{ divide 2.0 7 }}", "3.5 3.5"),
        (
            "{{ parseInt \"-5\" }}{{ parseUint \"5\" }}{{ parseFloat \"1.5\" }}{{ parseBool \"t\" }}{{ parseBool \"\" }}{{ parseInt \"\" }}",
            "-551.5truefalse0",
        ),
    ]);
    expect_errors(&[
        ("{{ divide 0 1 }}", "divide: division by zero"),
        ("{{ modulo 0 1 }}", "division by zero"),
        ("{{ multiply 9223372036854775807 2 }}", "the result is too large"),
        ("{{ parseUint \"-1\" }}", "\"-1\" is not a non-negative integer"),
        ("{{ parseBool \"x\" }}", "\"x\" is not a boolean"),
        ("{{ parseFloat \"x\" }}", "\"x\" is not a number"),
        ("{{ add 1 \"2\" }}", "expected a number, got string"),
    ]);
}

#[test]
fn documents() {
    expect(&[
        (
            "{{ parseJSON `{\"a\": [1, 2.5, \"x<y\", null, 1e30, 1000000]}` | toJSON }}",
            r#"{"a":[1,2.5,"x\u003cy",null,1e+30,1000000]}"#,
        ),
        ("{{ parseJSON `{\"a\": \"<&>\", \"b\": []}` | toUnescapedJSON }}", r#"{"a":"<&>","b":[]}"#),
        ("{{ parseJSON `{\"a\": [1], \"b\": {}}` | toJSONPretty }}", "{\n  \"a\": [\n    1\n  ],\n  \"b\": {}\n}"),
        (
            "{{ parseYAML \"a: [1, 2.5]\\nb: {c: yes}\\n3: x\\n\" | toJSON }}",
            r#"{"3":"x","a":[1,2.5],"b":{"c":"yes"}}"#,
        ),
        ("{{ parseJSON `{\"a\": [1, \"x\"], \"b\": {\"c\": true}}` | toYAML }}", "a:\n- 1\n- x\nb:\n  c: true"),
        ("{{ parseYAML \"a: 1\\nb: {c: [x]}\" | toTOML }}", "a = 1\n\n[b]\nc = [\"x\"]"),
        ("{{ parseJSON \"\" | toJSON }}{{ parseYAML \"\" | toJSON }}", "{}{}"),
        ("{{ \"tab\\t\\\"\" | toJSON }}", r#""tab\t\"""#),
    ]);
    expect_errors(&[
        ("{{ parseJSON \"{\" }}", "parseJSON: invalid JSON: EOF"),
        ("{{ parseYAML \"a: [\" }}", "parseYAML: invalid YAML"),
        ("{{ parseJSON `{\"a\": [null]}` | toTOML }}", "TOML has no null"),
        ("{{ toTOML 1 }}", "expected a map"),
    ]);
}

#[test]
fn written_yaml_is_read_back_unchanged() {
    let parts = ["", " ", "\n", "a", "no", "1", ":", "#", "-", "?", "'", "\"", "\\", "\t", "\u{85}", ".", "|", "é"];
    let pairs = || parts.iter().flat_map(|a| parts.iter().map(move |b| format!("{a}{b}")));
    let texts: Vec<_> = pairs().flat_map(|ab| parts.map(|c| format!("{ab}{c}"))).chain(["k".repeat(2000)]).collect();
    let nested: BTreeMap<_, _> = texts.iter().map(|text| (text, [BTreeMap::from([(text, text)])])).collect();
    // The end of a document is trimmed, so its last value must not end in a line break.
    let original = serde_json::json!([texts, nested, "end"]);
    let dot = Value::text(original.to_string());
    let written = render("{{ parseJSON . | toYAML }}", &dot, Limits::default()).unwrap();
    assert!(serde_yaml_ng::from_slice::<serde_json::Value>(&written).unwrap() == original);
}

#[test]
fn encodings_and_hashes() {
    expect(&[
        (
            "{{ base64Encode \"a?>\" }} {{ base64Decode \"YT8+\" }} {{ base64URLEncode \"a?>\" }} {{ base64URLDecode \"YT8-\" }}",
            "YT8+ a?> YT8- a?>",
        ),
        ("{{ base64Decode \"YQ\" }}{{ base64Decode \"YQ==\" }}", "aa"),
        ("{{ md5sum \"a\" }}", "0cc175b9c0f1b6a831c399e269772661"),
        ("{{ sha256Hex \"a\" }}", "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"),
        ("{{ sprig_sha1sum \"a\" }}", "86f7e437faa5a7fce15d1ddcb9eaeaea377667b8"),
        // RFC 4231, case 2.
        (
            "{{ hmacSHA256Hex \"what do ya want for nothing?\" \"Jefe\" }}",
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843",
        ),
    ]);
    expect_errors(&[("{{ base64Decode \"?\" }}", "base64Decode: invalid Base64: invalid symbol")]);
    let binary = render("{{ base64Decode \"AP+A\" }}", &Value::Nil, Limits::default()).unwrap();
    assert_eq!(binary, [0, 0xff, 0x80]);
    expect_errors(&[("{{ base64Decode \"AP+A\" | toUpper }}", "got bytes that are not UTF-8 text")]);
}

#[test]
fn scratch() {
    expect(&[
        (
            "{{ scratch.Set \"a\" 1 }}{{ scratch.SetX \"a\" 2 }}{{ scratch.SetX \"b\" 3 }}{{ scratch.Get \"a\" }}{{ scratch.Get \"b\" }}{{ scratch.Key \"c\" }}",
            "13false",
        ),
        (
            "{{ scratch.MapSet \"m\" \"b\" 1 }}{{ scratch.MapSet \"m\" \"a\" 2 }}{{ scratch.MapSetX \"m\" \"a\" 3 }}{{ scratch.MapValues \"m\" }}{{ range $k, $v := scratch.Get \"m\" }}{{ $k }}{{ $v }}{{ end }}",
            "[2 1]a2b1",
        ),
        ("{{ \"v\" | scratch.Set \"k\" }}{{ if eq (scratch.Get \"k\") \"v\" }}yes{{ end }}", "yes"),
    ]);
    expect_errors(&[
        ("{{ scratch.Nope 1 }}", ".Nope: scratch has the methods Key"),
        ("{{ scratch.MapSet \"a\" }}", ".MapSet: takes 3 arguments, not 1"),
    ]);
}

#[test]
fn time() {
    expect(&[
        ("{{ 0 | sprig_date \"2006-01-02T15:04:05Z07:00\" }}", "1970-01-01T00:00:00Z"),
        (
            "{{ sprig_date \"Mon Jan _2 3:04PM 06 Monday January 002 .000 -0700\" 1000000000 }}",
            "Sun Sep  9 1:46AM 01 Sunday September 252 .000 +0000",
        ),
        ("{{ sprig_dateInZone \"15:04 -07:00\" 0 \"UTC\" }} {{ sprig_htmlDate 86400 }}", "00:00 +00:00 1970-01-02"),
        (
            "{{ sprig_unixEpoch (sprig_dateModify \"-1h30m\" 7200) }} {{ (sprig_dateModify \"1s\" 0).Year }}",
            "1800 1970",
        ),
        (
            "{{ (sprig_dateModify \"1.5s\" 0) }} {{ (sprig_dateModify \"1s\" 0).Format \"5\" }}",
            "1970-01-01 00:00:01.5 +0000 UTC 1",
        ),
        ("{{ if gt (timestamp \"unix\" | parseInt) 1700000000 }}later{{ end }}{{ len (timestamp) }}", "later20"),
        ("{{ if lt (sprig_now).Unix 1700000000 }}earlier{{ end }}", ""),
    ]);
    expect_errors(&[
        ("{{ sprig_dateModify \"1x\" 0 }}", "cannot add \"1x\" to the time"),
        ("{{ sprig_dateInZone \"15\" 0 \"Nowhere/None\" }}", "unknown time zone"),
    ]);
}

#[test]
fn sprig_strings() {
    expect(&[
        (
            "{{ sprig_trim \" a \" }}{{ sprig_upper \"a\" }}{{ sprig_lower \"A\" }}{{ sprig_title \"a b\" }}{{ sprig_untitle \"A B\" }}{{ sprig_nospace \"a b\" }}",
            "aAaA Ba bab",
        ),
        (
            "{{ sprig_trimAll \"$\" \"$5$\" }}{{ sprig_trimPrefix \"a\" \"ab\" }}{{ sprig_trimSuffix \"b\" \"ab\" }}",
            "5ba",
        ),
        (
            "{{ sprig_contains \"b\" \"abc\" }}{{ sprig_hasPrefix \"a\" \"abc\" }}{{ sprig_hasSuffix \"x\" \"abc\" }}",
            "truetruefalse",
        ),
        (
            "{{ sprig_repeat 3 \"ab\" }} {{ sprig_substr 1 3 \"abcd\" }} {{ sprig_trunc 2 \"abcd\" }} {{ sprig_trunc -2 \"abcd\" }}",
            "ababab bc ab cd",
        ),
        (
            "{{ sprig_quote \"a\\\"b\" 1 }} {{ sprig_squote \"a\" }} {{ sprig_cat \"a\" 1 true }}",
            "\"a\\\"b\" \"1\" 'a' a 1 true",
        ),
        ("{{ sprig_indent 2 \"a\\nb\" }}{{ sprig_nindent 1 \"c\" }}", "  a\n  b\n c"),
        (
            "{{ sprig_replace \".\" \"-\" \"a.b\" }} {{ sprig_plural \"one\" \"many\" 2 }} {{ sprig_toString 5 }}",
            "a-b many 5",
        ),
        (
            "{{ sprig_sortAlpha (sprig_list \"b\" \"a\" 1) }} {{ sprig_toStrings (sprig_list 1 2) }} {{ sprig_join \"-\" (sprig_list 1 \"a\") }}",
            "[1 a b] [1 2] 1-a",
        ),
        (
            "{{ sprig_splitList \".\" \"a.b\" }} {{ (sprig_split \".\" \"a.b\")._1 }} {{ sprig_splitn \".\" 2 \"a.b.c\" }}",
            "[a b] b map[_0:a _1:b.c]",
        ),
        (
            "{{ sprig_snakecase \"fooBarBaz\" }} {{ sprig_kebabcase \"FooBar\" }} {{ sprig_camelcase \"foo_bar-baz\" }}",
            "foo_bar_baz foo-bar FooBarBaz",
        ),
        (
            "{{ sprig_base \"/a/b.txt\" }} {{ sprig_dir \"/a/b.txt\" }} {{ sprig_ext \"/a/b.txt\" }} {{ sprig_dir \"/a\" }} {{ sprig_dir \"a\" }}",
            "b.txt /a .txt / .",
        ),
        (
            "{{ sprig_regexMatch \"^a+$\" \"aa\" }} {{ sprig_regexFind \"[0-9]+\" \"a12\" }} {{ sprig_regexFindAll \"[0-9]\" \"1a2b3\" 2 }} {{ sprig_regexFindAll \"[0-9]\" \"1a2b3\" -1 }}",
            "true 12 [1 2] [1 2 3]",
        ),
        (
            "{{ sprig_regexReplaceAll \"a(x*)b\" \"-ab-axxb-\" \"${1}W\" }} {{ sprig_regexReplaceAllLiteral \"a\" \"aba\" \"$1\" }} {{ sprig_regexSplit \"z+\" \"pizza\" -1 }}",
            "-W-xxW- $1b$1 [pi a]",
        ),
        ("{{ sprig_mustRegexMatch \"a\" \"a\" }} {{ sprig_mustToJson (sprig_list 1) }}", "true [1]"),
        (
            "{{ sprig_b64enc \"a\" | sprig_b64dec }} {{ sprig_sha256sum \"a\" | sprig_trunc 8 }} {{ sprig_sha512sum \"a\" | len }}",
            "a ca978112 128",
        ),
        (
            "{{ sprig_toJson (sprig_dict \"a\" \"<\") }} {{ sprig_toRawJson (sprig_dict \"a\" \"<\") }} {{ (sprig_fromJson `{\"a\": 1}`).a }}{{ sprig_toPrettyJson (sprig_list 1) }}",
            "{\"a\":\"\\u003c\"} {\"a\":\"<\"} 1[\n  1\n]",
        ),
    ]);
}

#[test]
fn sprig_versions_floats_paths_and_dates() {
    expect(&[
        ("{{ (sprig_semver \"v1.2\").Major }}{{ (sprig_semver \"1.2.3-rc1\").Prerelease }}", "1rc1"),
        (
            "{{ sprig_semverCompare \"^1.2.0\" \"1.9\" }} {{ sprig_semverCompare \">= 2, < 3 || 1.0.0\" \"1.0.0\" }} {{ sprig_semverCompare \"1.2 - 1.4\" \"1.5.0\" }} {{ sprig_semverCompare \"!=1.2.3, <2\" \"1.2.4\" }} {{ sprig_semverCompare \"!= 1.2.3\" \"1.2.3\" }}",
            "true true false true false",
        ),
        (
            "{{ sprig_addf 1.5 2 }} {{ sprig_subf 5 0.5 }} {{ sprig_mulf 2 1.5 }} {{ sprig_divf 5 2 }} {{ sprig_maxf 1 2.5 }} {{ sprig_minf 1.5 2 }} {{ sprig_add1f 1.5 }}",
            "3.5 4.5 3 2.5 2.5 1.5 2.5",
        ),
        (
            "{{ sprig_typeOf 1 }} {{ sprig_typeIs \"string\" \"a\" }} {{ sprig_deepEqual (sprig_list 1) (sprig_list 1) }} {{ sprig_chunk 2 (sprig_list 1 2 3) }}",
            "int true true [[1 2] [3]]",
        ),
        (
            "{{ sprig_swapcase \"aB\" }} {{ sprig_initials \"First Try\" }} {{ sprig_abbrev 5 \"hello world\" }} {{ sprig_wrapWith 5 \"/\" \"ab cd ef\" }}",
            "Ab FT he... ab cd/ef",
        ),
        (
            "{{ sprig_clean \"/a/../b//./c\" }} {{ sprig_clean \"../a/..\" }} {{ sprig_isAbs \"/a\" }} {{ sprig_regexQuoteMeta \"1.2\" }}",
            "/b/c .. true 1\\.2",
        ),
        (
            "{{ sprig_toDate \"2006-01-02 15:04\" \"2020-02-03 04:05\" | sprig_unixEpoch }} {{ (sprig_toDate \"2006-01-02T15:04:05Z07:00\" \"1970-01-02T00:00:00Z\").Unix }}",
            "1580702700 86400",
        ),
        ("{{ sprig_toDate \"Jan 2, 2006 3:04 PM\" \"Mar 4, 2020 5:06 PM\" | sprig_unixEpoch }}", "1583341560"),
        ("{{ sprig_duration 3661 }} {{ sprig_duration \"95\" }} {{ sprig_ago (sprig_now) }}", "1h1m1s 1m35s 0s"),
    ]);
    expect_errors(&[
        ("{{ sprig_semver \"one\" }}", "\"one\" is not a version"),
        ("{{ sprig_semverCompare \"?\" \"1.0.0\" }}", "is not a version constraint"),
        ("{{ sprig_toDate \"2006\" \"x\" }}", "cannot parse \"x\" with the layout"),
        ("{{ sprig_chunk 0 (sprig_list 1) }}", "must be at least 1"),
    ]);
}

#[test]
fn sprig_values() {
    expect(&[
        (
            "{{ \"\" | sprig_default \"d\" }}{{ sprig_default 1 2 }}{{ sprig_empty \"\" }}{{ sprig_coalesce 0 \"\" 3 }}{{ sprig_ternary \"a\" \"b\" false }}",
            "d2true3b",
        ),
        (
            "{{ sprig_all 1 0 }}{{ sprig_any 1 0 }} {{ sprig_kindOf (sprig_list) }} {{ sprig_kindIs \"int\" 1 }}",
            "falsetrue slice true",
        ),
        (
            "{{ sprig_add 1 2 3 }} {{ sprig_add1 1 }} {{ sprig_sub 5 3 }} {{ sprig_div 7 2 }} {{ sprig_mod 7 2 }} {{ sprig_mul 2 3 4 }} {{ sprig_max 1 3 2 }} {{ sprig_min 2 1 }}",
            "6 2 2 3 1 24 3 1",
        ),
        (
            "{{ sprig_int \"5\" }}{{ sprig_int64 5.9 }}{{ sprig_atoi \"x\" }} {{ sprig_float64 \"1.5\" }} {{ sprig_floor 1.7 }} {{ sprig_ceil 1.2 }} {{ sprig_round 1.2345 2 }}",
            "550 1.5 1 2 1.23",
        ),
        (
            "{{ sprig_until 3 }} {{ sprig_untilStep 3 6 2 }} {{ sprig_seq 3 }} {{ sprig_seq 5 -2 1 }}",
            "[0 1 2] [3 5] 1 2 3 5 3 1",
        ),
        (
            "{{ $l := sprig_list 1 2 3 }}{{ sprig_first $l }}{{ sprig_last $l }}{{ sprig_rest $l }}{{ sprig_initial $l }}{{ sprig_reverse $l }}",
            "13[2 3][1 2][3 2 1]",
        ),
        (
            "{{ sprig_append (sprig_list 1) 2 }}{{ sprig_push (sprig_list 1) 2 }}{{ sprig_prepend (sprig_list 1) 0 }}{{ sprig_concat (sprig_list 1) (sprig_tuple 2) }}",
            "[1 2][1 2][0 1][1 2]",
        ),
        (
            "{{ sprig_uniq (sprig_list 1 2 1) }}{{ sprig_without (sprig_list 1 2 3) 1 3 }}{{ sprig_has 2 (sprig_list 1 2) }}{{ sprig_compact (sprig_list 0 1 \"\") }}{{ sprig_slice (sprig_list 1 2 3) 1 2 }}",
            "[1 2][2]true[1][2]",
        ),
        (
            "{{ $d := sprig_dict \"a\" 1 }}{{ $_ := sprig_set $d \"b\" 2 }}{{ $d }}{{ $_ := sprig_unset $d \"a\" }}{{ $d }}{{ sprig_get $d \"none\" }}{{ sprig_hasKey $d \"b\" }}",
            "map[a:1 b:2]map[b:2]true",
        ),
        (
            "{{ $d := sprig_dict \"a\" 1 \"b\" 2 }}{{ sprig_keys $d }}{{ sprig_values $d }}{{ sprig_pick $d \"a\" }}{{ sprig_omit $d \"a\" }}{{ sprig_pluck \"a\" $d (sprig_dict \"a\" 5) }}",
            "[a b][1 2]map[a:1]map[b:2][1 5]",
        ),
        (
            "{{ $d := sprig_dict \"a\" (sprig_dict \"b\" 1) }}{{ sprig_dig \"a\" \"b\" 0 $d }}{{ sprig_dig \"a\" \"x\" \"none\" $d }}{{ sprig_deepCopy $d }}",
            "1nonemap[a:map[b:1]]",
        ),
        (
            "{{ $a := sprig_dict \"x\" 1 }}{{ $b := sprig_dict \"x\" 2 \"y\" 3 }}{{ sprig_mergeOverwrite (sprig_deepCopy $a) $b }}{{ sprig_merge $a $b }}{{ $a }}",
            "map[x:2 y:3]map[x:1 y:3]map[x:1 y:3]",
        ),
    ]);
    expect_errors(&[
        ("{{ sprig_fail \"no luck\" }}", "sprig_fail: no luck"),
        ("{{ sprig_div 1 0 }}", "no result for 1 and 0"),
        ("{{ sprig_uuidv4 }}", "function \"sprig_uuidv4\" is not supported: the file would change"),
        ("{{ sprig_env \"HOME\" }}", "is denied to templates"),
        ("{{ sockaddr \"GetPrivateIP\" }}", "function \"sockaddr\" is not supported"),
    ]);
}
