"""The option --set NAME=VALUE, which changes a setting in Isochrone's sessions."""

import argparse


def assignment(text: str) -> str:
    name, equals, value = text.partition("=")
    if not equals:
        raise argparse.ArgumentTypeError(f"expected NAME=VALUE, got {text}")
    return "SET {} = '{}'".format(name.strip(), value.strip(" '").replace("'", "''"))


def add_option(parser: argparse.ArgumentParser) -> None:
    """The parsed option is a list of SET statements."""
    parser.add_argument(
        "--set",
        type=assignment,
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting of Isochrone's sessions, such as disabled_planner_rules=all; may be repeated",
    )
