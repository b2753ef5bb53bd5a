#!/usr/bin/env bash
# Lints shell, Python and JavaScript files with ShellCheck, Ruff and ESLint, and type-checks Python outside tests/ with
# mypy. Files in .config/unlinted-scripts.txt are left out. A linter is installed when the first file needs it.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/packages.sh
. scripts/packages.sh
tools=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/linters

shell=() python=() typed=() javascript=()
files=$(find .ci cluster crates docs jepsen proto scripts tests xtask -type f | sort | grep -vxFf .config/unlinted-scripts.txt)
while IFS= read -r file; do
    case ${file##*/} in
    *.sh) shell+=("$file") ;;
    *.py)
        python+=("$file")
        [[ $file == tests/* ]] || typed+=("$file")
        ;;
    *.js | *.mjs) javascript+=("$file") ;;
    *.*) ;;
    *) if grep -qsIE '^#!.*[/ ](ba)?sh$' "$file"; then shell+=("$file"); fi ;;
    esac
done <<<"$files"

need shellcheck command -v shellcheck
[ "${#python[@]}" -eq 0 ] || need python3-venv python3 -c 'import ensurepip'
[ "${#javascript[@]}" -eq 0 ] || need npm command -v npm
install_missing lint

shellcheck --external-sources "${shell[@]}"

if [ "${#python[@]}" -gt 0 ]; then
    [ -x "$tools/python/bin/pip" ] || python3 -m venv "$tools/python"
    "$tools/python/bin/pip" install -q --disable-pip-version-check ruff==0.14.0 mypy==1.18.2
    "$tools/python/bin/ruff" check --no-cache "${python[@]}"
    [ "${#typed[@]}" -eq 0 ] ||
        "$tools/python/bin/mypy" --strict --follow-imports=silent --cache-dir "$tools/mypy" "${typed[@]}"
fi

if [ "${#javascript[@]}" -gt 0 ]; then
    npm install --silent --prefix "$tools/node" eslint@9 @eslint/js@9 globals@16
    # The console's files are concatenated and share their top-level names.
    cat >"$tools/node/eslint.config.cjs" <<'CONFIG'
module.exports = [
  require("@eslint/js").configs.recommended,
  { languageOptions: { globals: require("globals").browser } },
  { files: ["crates/server/src/console/*.js"], rules: { "no-undef": "off", "no-unused-vars": ["error", { vars: "local" }] },
    languageOptions: { sourceType: "script" } },
];
CONFIG
    "$tools/node/node_modules/.bin/eslint" --config "$tools/node/eslint.config.cjs" "${javascript[@]}"
fi
echo "linted ${#shell[@]} shell, ${#python[@]} Python and ${#javascript[@]} JavaScript files"
