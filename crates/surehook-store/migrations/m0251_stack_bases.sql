-- GitHub applies the triggers of workflows to the base of a stack of pull requests. The previous release ignores it.

ALTER TABLE pull_request_changes ADD COLUMN stack_base text;

COMMENT ON COLUMN pull_request_changes.stack_base IS 'The branch that its whole stack targets. NULL: it is not known to be in a stack.';
