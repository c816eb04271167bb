//! Requests to a real S3 server, which checks their signatures, with its key as a secret.

use std::fs;

use granary_tests::bucket::{Bucket, READER, WRITER};
use granary_tests::cli::{granary, granary_in};
use granary_tests::{Host, tool};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::privacy::set_secret;
use super::{rust_host, start};
use crate::own_crate::new_script;
use crate::typescript::{has_tools, link_packages};

const AWS_SDK: &str = "3.1200.0";
const SCRIPT: &str = "\
import { GetObjectCommand, PutObjectCommand, S3Client } from '@aws-sdk/client-s3';
import { grain, secret, task } from 'granary-sdk';

@grain
export class Portal {
  @task
  async store(accessKeyId: string, endpoint: string): Promise<string> {
    const credentials = { accessKeyId, secretAccessKey: secret('aws') };
    const client = new S3Client({ region: 'us-east-1', endpoint, forcePathStyle: true, credentials, maxAttempts: 1 });
    const object = { Bucket: 'granary', Key: 'invoices/ä b+c.txt' };
    try {
      await client.send(new PutObjectCommand({ ...object, Body: 'hello' }));
      return (await (await client.send(new GetObjectCommand(object))).Body?.transformToString()) ?? '';
    } catch (error) {
      return (error as Error).name;
    }
  }
}
";

fn connect(host: &Host, bucket: &Bucket, key: &str) {
    granary(host, &["origin", "allow", "portal", bucket.endpoint(), "--private"]).ok();
    set_secret(host, "aws", key, &["--crypto"]);
}

#[test]
fn slow_rust_signs_requests_to_s3() {
    if !tool::is_there("portal::aws::slow_rust_signs", "garage") {
        return;
    }
    let ((host, _key), bucket) = (rust_host(&[]), Bucket::garage());
    let s3 = |key: &str, method: &str, path: &str, body: &str| {
        let args = json!([WRITER.0, method, format!("{}/granary{path}", bucket.endpoint()), body]);
        let reply = host.client().call(&format!("portal/{key}/s3"), &args.to_string());
        reply.value().as_str().unwrap().to_owned()
    };
    connect(&host, &bucket, WRITER.1);
    assert_eq!(s3("put", "PUT", "/a/%C3%A4%20b+c.txt", "hello"), "200 ");
    assert_eq!(s3("get", "GET", "/a/%c3%a4%20b%2Bc.txt", ""), "200 hello");
    let listed = s3("list", "GET", "?prefix=a/&list-type=2", "");
    assert!(listed.contains("ä b+c.txt"), "{listed}");
    connect(&host, &bucket, READER.1);
    assert!(s3("wrong", "GET", "/a/b", "").starts_with("403"));
}

#[test]
fn slow_the_aws_sdk_signs_requests_to_s3() {
    if !has_tools("portal::aws::slow_the_aws_sdk") || !tool::is_there("portal::aws::slow_the_aws_sdk", "garage") {
        return;
    }
    let ((host, _key), bucket, directory) = (start(&[]), Bucket::garage(), TempDir::new().unwrap());
    let project = new_script(directory.path(), "invoices");
    let mut manifest: Value = serde_json::from_slice(&fs::read(project.join("package.json")).unwrap()).unwrap();
    manifest["dependencies"]["@aws-sdk/client-s3"] = AWS_SDK.into();
    fs::write(project.join("package.json"), manifest.to_string()).unwrap();
    link_packages(&project, "aws", &["package.json"]);
    fs::write(project.join("src/index.ts"), SCRIPT).unwrap();
    granary_in(&project, &host, &["deploy"], &[]).ok();
    for (grain, key, expected) in [("a", WRITER.1, "hello"), ("b", READER.1, "AccessDenied")] {
        connect(&host, &bucket, key);
        let args = json!([WRITER.0, bucket.endpoint()]).to_string();
        assert_eq!(
            host.client().call(&format!("portal/{grain}/store"), &args).value(),
            expected
        );
    }
}
