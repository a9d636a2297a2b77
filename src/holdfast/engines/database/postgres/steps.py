"""The steps that give a running database member the parameters, roles and privileges of the cluster file."""

from holdfast.config.options.promises import Durability
from holdfast.core.contract.context import Context
from holdfast.core.contract.parts import Effect, Part, Step
from holdfast.engines.database.postgres.names import api_url, own_names
from holdfast.engines.database.postgres.spec import durability_of


def step_name_suffix(context: Context) -> str:
    """Return the suffix that distinguishes the step names of several database layers on one host."""
    return "" if context.layer.name == context.layer.kind else f" of {context.layer.name}"


def stop_requiring_replicas(context: Context) -> tuple[str, ...]:
    """Return the command that lets commits go on when the last replica leaves; () if they must wait for one."""
    if durability_of(context.spec, context.layer) is Durability.PROTECTION:
        return ()
    return (*own_names(context).program("dynamic_config"), "relax")


def configuration_steps(context: Context) -> tuple[Part, ...]:
    """Return a member's steps in the order in which they run.

    Each step has a name, a command, and a check. The command is skipped if the check succeeds.
    """
    names, url = own_names(context), api_url(context)
    check_script = names.script("check")
    config_tool = names.program("dynamic_config")
    roles_tool = names.program("roles")
    suffix, drift_script = step_name_suffix(context), names.script("drift")
    return (
        Step(
            f"shared configuration{suffix}",
            (*config_tool, "configure", names.dynamic_file, names.restart_file),
            (check_script, "is-configured", url, names.dynamic_file, names.restart_file),
            timeout_s=200.0,
        ),
        Step(
            f"parameters in use{suffix}",
            (*config_tool, "restart", names.restart_file),
            (check_script, "is-current", url),
            Effect.RESTART,
            timeout_s=300.0,
        ),
        Step(
            f"roles and database{suffix}",
            (*roles_tool, "apply", names.roles_file),
            (*roles_tool, "check", names.roles_file),
            timeout_s=90.0,
        ),
        Step(f"undo manual settings and privileges{suffix}", (drift_script, "undo"), (drift_script, "check")),
    )
