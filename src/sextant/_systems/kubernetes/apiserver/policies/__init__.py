"""CEL admission policies: ValidatingAdmissionPolicy and MutatingAdmissionPolicy."""
