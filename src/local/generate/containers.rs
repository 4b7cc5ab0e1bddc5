//! The Kubernetes manifests and the Compose file, which are rendered from templates.
//!
//! In a template, `{image}` stands for the image and `{scheme}` for the scheme of probes. The lines
//! between `#if secure` or `#if insecure` and `#end` are kept only for that kind of cluster.

use clap::Args;

/// The flag that names the container image.
#[derive(Debug, Clone, Args)]
pub(crate) struct ImageArgs {
    /// The image to run, built from `ottla generate containerfile`
    #[arg(long, value_name = "IMAGE", default_value = "ottla", value_parser = parse_image)]
    image: String,
}

/// Flags of `ottla generate kubernetes`.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("security").required(true).args(["secure", "insecure"]))]
pub(crate) struct KubernetesArgs {
    #[command(flatten)]
    image: ImageArgs,
    /// Require TLS and authentication, with the certificates in the Secret ottla-tls
    #[arg(long)]
    secure: bool,
    /// Use no TLS or authentication, so that every pod that can connect is an administrator
    #[arg(long)]
    insecure: bool,
}

/// Returns the Kubernetes manifests.
pub(super) fn kubernetes(args: &KubernetesArgs) -> String {
    let is_secure = args.secure || !args.insecure;
    let (variant, scheme) = if is_secure { ("secure", "HTTPS") } else { ("insecure", "HTTP") };
    render(include_str!("kubernetes.yaml"), variant, &args.image).replace("{scheme}", scheme)
}

/// Returns the Compose file.
pub(super) fn compose(image: &ImageArgs) -> String {
    render(include_str!("compose.yaml"), "insecure", image)
}

fn render(template: &str, variant: &str, ImageArgs { image }: &ImageArgs) -> String {
    let mut text = String::new();
    let mut is_kept = true;
    for line in template.split_inclusive('\n') {
        if let Some(condition) = line.strip_prefix("#if ") {
            is_kept = condition.trim_end() == variant;
        } else if line.trim_end() == "#end" {
            is_kept = true;
        } else if is_kept {
            text.push_str(line);
        }
    }
    text.replace("{image}", image)
}

/// Accepts the characters of an image reference, none of which needs an escape in a quoted YAML
/// string.
fn parse_image(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@[]".contains(c);
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err("expected an image reference, such as registry.example/ottla:1.0".to_owned());
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_keeps_only_the_lines_of_its_variant() {
        let template =
            "image: \"{image}\"\n#if secure\ntls\n#end\n#if insecure\nplain\n#end\nlast\n";
        let image = ImageArgs { image: parse_image("r.example:5000/o@sha256:0a").unwrap() };
        for (variant, line) in [("secure", "tls"), ("insecure", "plain")] {
            let expected = format!("image: \"r.example:5000/o@sha256:0a\"\n{line}\nlast\n");
            assert_eq!(render(template, variant, &image), expected);
        }
    }

    #[test]
    fn an_image_name_cannot_change_the_structure_of_the_file() {
        for image in ["", "a b", "a\"", "a\nb: c", "a\\", "${HOME}"] {
            assert!(parse_image(image).is_err(), "{image:?}");
        }
    }
}
