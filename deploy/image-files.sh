#!/bin/sh
# Writes what every image has besides its program to a build context: `deploy/image-files.sh DIR`. That is an empty data
# directory, and the root certificates for HTTPS.
#
# The certificates are those in the PEM file CA_BUNDLE, or else Mozilla's from the package ca-certificates. The system's own
# bundle comes last, because it may include this machine's private authorities.
set -eu
umask 022
mkdir -p "$1/data" "$1/root/etc/ssl/certs"
bundle=$1/root/etc/ssl/certs/ca-certificates.crt
if [ -n "${CA_BUNDLE:-}" ]; then
    cat "$CA_BUNDLE"
elif [ -d /usr/share/ca-certificates/mozilla ]; then
    awk 1 /usr/share/ca-certificates/mozilla/*.crt
else
    echo "warning: the image will trust every authority that this machine trusts; set CA_BUNDLE to choose them" >&2
    cat /etc/ssl/certs/ca-certificates.crt 2>/dev/null || cat /etc/pki/tls/certs/ca-bundle.crt 2>/dev/null || true
fi >"$bundle"
if ! grep -q 'BEGIN CERTIFICATE' "$bundle"; then
    echo "error: no root certificates found: install ca-certificates, or set CA_BUNDLE to a PEM file" >&2
    exit 1
fi
