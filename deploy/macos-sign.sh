#!/usr/bin/env bash
# Signs and notarizes programs, so that Gatekeeper accepts a downloaded archive.
#
#   macos-sign.sh prepare          stores the credentials in the APPLE_* variables, if there are any
#   macos-sign.sh sign PROGRAM…    signs with the stored credentials, or warns that there are none
set -euo pipefail
keychain=$HOME/Library/Keychains/dml-release.keychain-db
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

prepare() {
    [[ -n ${APPLE_CERTIFICATE:-} ]] || return 0
    local password
    password=$(openssl rand -hex 16)
    base64 --decode <<<"$APPLE_CERTIFICATE" >"$work/certificate.p12"
    security create-keychain -p "$password" "$keychain"
    # Without options, the keychain stays unlocked during the build.
    security set-keychain-settings "$keychain"
    security import "$work/certificate.p12" -k "$keychain" -P "$APPLE_CERTIFICATE_PASSWORD" -T /usr/bin/codesign
    security set-key-partition-list -S apple-tool:,apple: -k "$password" "$keychain" >/dev/null
    security list-keychains -d user -s "$keychain" login.keychain-db
    xcrun notarytool store-credentials dml --keychain "$keychain" \
        --apple-id "$APPLE_ID" --password "$APPLE_PASSWORD" --team-id "$APPLE_TEAM"
}

sign() {
    [[ -f $keychain ]] || { echo "warning: the programs are not signed, because there are no credentials" >&2 && return; }
    # The programs load ONNX Runtime, which has another signer.
    /usr/libexec/PlistBuddy -c 'Add :com.apple.security.cs.disable-library-validation bool true' "$work/entitlements.plist"
    codesign --force --timestamp --options runtime --entitlements "$work/entitlements.plist" \
        --keychain "$keychain" --sign "Developer ID Application" "$@"
    zip --junk-paths "$work/programs.zip" "$@"
    xcrun notarytool submit "$work/programs.zip" --keychain "$keychain" --keychain-profile dml --wait | tee "$work/result"
    grep -q 'status: Accepted' "$work/result"
}

case ${1:-} in
prepare | sign) "$@" ;;
*) echo "usage: macos-sign.sh prepare | sign PROGRAM…" >&2 && exit 2 ;;
esac
