//! Reads the bucket policies that allow public reads. Whatever else a policy says is an error, never ignored.

use serde::Deserialize;

use crate::naming::message::{Pattern, Policy};

/// The largest size of a policy, as in S3.
const BYTES_MAX: usize = 20 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Document<S> {
    version: Option<String>,
    #[serde(rename = "Id", alias = "ID")]
    _id: Option<String>,
    statement: S,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Statement {
    #[serde(rename = "Sid")]
    _sid: Option<String>,
    effect: String,
    principal: Principal,
    action: Texts,
    resource: Texts,
    #[serde(default)]
    condition: Conditions,
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "Principal must be \"*\"")]
enum Principal {
    Plain(Texts),
    Aws {
        #[serde(rename = "AWS")]
        accounts: Texts,
    },
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Conditions {
    string_equals: Option<Prefixes>,
    string_like: Option<Prefixes>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Prefixes {
    #[serde(rename = "s3:prefix")]
    texts: Texts,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "Action, Resource and s3:prefix must be a text or a list of texts")]
enum Texts {
    One(String),
    Many(Vec<String>),
}

impl Texts {
    fn all(&self) -> &[String] {
        match self {
            Self::One(text) => std::slice::from_ref(text),
            Self::Many(texts) => texts,
        }
    }
}

/// The error names the field that is wrong.
pub(super) fn parse(bucket: &str, json: &str) -> Result<Policy, String> {
    if json.len() > BYTES_MAX {
        return Err(format!("it must have at most {BYTES_MAX} bytes"));
    }
    let json = quartet_input::text::unmarked(json);
    let outline: Document<serde_json::Value> =
        serde_json::from_str(json).map_err(|error| error.to_string())?;
    if outline.version.is_some_and(|it| it != "2012-10-17" && it != "2008-10-17") {
        return Err("Version must be 2012-10-17".into());
    }
    // The text is parsed again, because a `Value` drops repeated fields.
    let statements = if outline.statement.is_array() {
        serde_json::from_str(json).map(|it: Document<Vec<Statement>>| it.statement)
    } else {
        serde_json::from_str(json).map(|it: Document<Statement>| vec![it.statement])
    };
    let mut policy = Policy { json: json.to_owned(), ..Policy::default() };
    for statement in statements.map_err(|error| error.to_string())? {
        statement.add_to(bucket, &mut policy)?;
    }
    Ok(policy)
}

impl Statement {
    fn add_to(&self, bucket: &str, policy: &mut Policy) -> Result<(), String> {
        let (Principal::Plain(accounts) | Principal::Aws { accounts }) = &self.principal;
        if self.effect != "Allow" || accounts.all() != ["*"] {
            return Err("Effect must be \"Allow\", and Principal \"*\"".into());
        }
        let (arn, mut objects) = (format!("arn:aws:s3:::{bucket}"), Vec::new());
        for resource in self.resource.all().iter().filter(|resource| **resource != arn) {
            let key = resource.strip_prefix(&arn).and_then(|rest| rest.strip_prefix('/'));
            objects
                .push(pattern(key.ok_or_else(|| format!("Resource must be {arn} or begin with {arn}/"))?)?);
        }
        let (is_bucket, prefixes) = (self.resource.all().contains(&arn), self.condition.prefixes()?);
        let mut actions: Vec<_> = self.action.all().iter().map(|it| it.to_ascii_lowercase()).collect();
        actions.sort();
        actions.dedup();
        for action in actions {
            match (action.as_str(), &prefixes) {
                ("s3:getobject", None) if !objects.is_empty() => policy.objects.append(&mut objects),
                ("s3:getbucketlocation", None) if is_bucket => policy.location = true,
                ("s3:listbucket", None) if is_bucket => policy.listings.push(pattern("*")?),
                ("s3:listbucket", Some(prefixes)) if is_bucket => policy.listings.extend_from_slice(prefixes),
                _ => {
                    return Err(format!(
                        "Action {action:?} must be s3:GetObject for objects, or s3:ListBucket or s3:GetBucketLocation \
                         for the bucket. Only s3:ListBucket can have a Condition"
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Conditions {
    fn prefixes(&self) -> Result<Option<Vec<Pattern>>, String> {
        let (prefixes, has_wildcards) = match (&self.string_equals, &self.string_like) {
            (None, None) => return Ok(None),
            (Some(prefixes), None) => (prefixes, false),
            (None, Some(prefixes)) => (prefixes, true),
            (Some(_), Some(_)) => return Err("Condition must have either StringEquals or StringLike".into()),
        };
        let read = |text: &String| {
            pattern(text)
                .map(|it| if has_wildcards { it } else { Pattern { text: text.clone(), is_prefix: false } })
        };
        prefixes.texts.all().iter().map(read).collect::<Result<_, _>>().map(Some)
    }
}

fn pattern(given: &str) -> Result<Pattern, String> {
    let text = given.trim_end_matches('*');
    if text.contains(['*', '?']) || text.contains("${") {
        return Err(format!("{given:?} can have * at its end, but no other wildcard or variable"));
    }
    Ok(Pattern { text: text.to_owned(), is_prefix: text != given })
}
