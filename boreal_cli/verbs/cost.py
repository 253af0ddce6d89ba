"""The verb `cost`, which estimates what the fleet's usage would cost on Aurora."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration
from boreal.command_line.given_options import not_empty
from boreal_cli.common import data_dir_option, place_of
from boreal_cli.table import room, show

_LONGEST_PERIOD_S = 63 * 86_400
"""The longest period whose usage `boreal cost` reads. CloudWatch keeps hourly sums this long at
least.
"""
_FIRST_MEASUREMENT_S = 30.0
_POLL_S = 1.0


@click.command()
@data_dir_option
@click.option(
    "--cluster",
    default="",
    metavar="IDENTIFIER",
    callback=not_empty,
    help="Include only the cluster with this DBClusterIdentifier.  [default: all clusters]",
)
@click.option(
    "--last",
    "period_s",
    type=Duration(),
    default=30 * 86_400,
    help="Base the estimate on the usage in this most recent period, such as 10min after a "
    "load test.  [default: 30d]",
)
@click.option(
    "--prices",
    "prices_file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Read the prices from this file instead of the bundled one. You can also set "
    "$BOREAL_PRICES.",
)
@click.option(
    "--print-prices", is_flag=True, help="Print the bundled price file, as a template for your own."
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def cost(
    data_dir: Path,
    cluster: str,
    period_s: int,
    prices_file: Path | None,
    print_prices: bool,
    as_json: bool,
) -> None:
    """Estimate what the measured usage would cost per month on Amazon Aurora.

    The estimate covers both storage types, Aurora Standard and Aurora I/O-Optimized. See
    `boreal docs cost`.

    \b
    Examples:
      boreal cost
      boreal cost --cluster main --last 10min

    \b
    --json prints one object:
      prices        date, region, currency
      month_hours   730
      clusters      for each: name, storage_type, standard, io_optimized,
                    cheaper (aurora or aurora-iopt1; null if a price or the
                    size is missing), unpriced_classes, and usage: metered_s,
                    read_ios, write_ios, buffer_misses, acu_s, instance_s
                    (by class), volume_bytes (null if unknown)
      unmetered     the clusters without measurements in the period
      standard, io_optimized
                    compute, storage, io and total, summed over all clusters;
                    compute and total are null if a price is missing
    """
    import json
    import time
    from contextlib import closing
    from functools import partial

    from boreal.cost import prices

    if print_prices:
        click.echo(prices.BUNDLED.read_text(), nl=False)
        return
    if not 60 <= period_s <= _LONGEST_PERIOD_S:
        raise click.BadParameter("usage is measured for 1 minute to 63 days", param_hint="--last")
    chosen = prices.load(prices_file)

    from boreal.client.aws import AwsClient
    from boreal.cost.estimate import estimate
    from boreal.operations.aws import environment
    from boreal_cli.cost import lines

    with closing(AwsClient(environment(place_of(data_dir)))) as client:
        ask = partial(estimate, client, prices=chosen, period_s=period_s, cluster=cluster)
        deadline = time.monotonic() + _FIRST_MEASUREMENT_S
        if not (bill := ask()).clusters:  # the service may have started just now
            click.echo("waiting for the first measurements ...", err=True)
        while not bill.clusters and time.monotonic() < deadline:
            time.sleep(_POLL_S)
            bill = ask()
    if as_json:
        click.echo(json.dumps(bill.to_json(), indent=2))
    else:
        show(lines(bill, room()))
