#compdef orch
# Completion of orch for zsh: source <(orch completion zsh)
_orch() {
    local -a candidates
    candidates=(${(f)"$("${words[1]}" __complete "${(@)words[2,CURRENT]}" 2>/dev/null)"})
    if ((${#candidates})); then compadd -a candidates; else _files; fi
}
if [[ ${funcstack[1]} == _orch ]]; then _orch "$@"; else compdef _orch orch; fi
